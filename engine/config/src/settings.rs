//! The single declaration of every broker setting, from which the flags, TOML keys, `--help` and
//! DescribeConfigs are derived.

use Kind::{Flag, Int, Long, OfTopics, Secret, Text};
use metadata::log_level::{self, LOG_LEVEL};
use metadata::topic_settings::{TOPIC_SETTINGS, TopicSetting};
use model::limits::{PARTITIONS_PER_TOPIC_MAX, SEGMENT_BYTES_MIN};
use model::secret_settings::is_secret_setting;

pub(super) const INT_MAX: i64 = i32::MAX as i64;
const MAX: i64 = i64::MAX;

/// The declaration of one broker setting. Its default must be a valid value of its kind.
#[derive(Clone, Copy, Debug)]
pub struct Setting {
    /// The section of `--help` and of the reference. Settings with one heading are adjacent.
    pub heading: &'static str,
    /// The TOML key and the long flag. It is Kafka's name if Kafka has the setting.
    pub name: &'static str,
    /// An alternative, shorter flag.
    pub alias: Option<&'static str>,
    /// The default value.
    pub default: &'static str,
    /// The type and range of valid values.
    pub kind: Kind,
    /// The description for operators.
    pub about: &'static str,
}

/// The type of a setting's values. The string is the value's placeholder in `--help`.
#[derive(Clone, Copy, Debug)]
pub enum Kind {
    /// An integer in this inclusive range, of Kafka's type INT.
    Int(&'static str, i64, i64),
    /// An integer in this inclusive range, of Kafka's type LONG.
    Long(&'static str, i64, i64),
    /// A boolean, `true` or `false`.
    Flag,
    /// Text that is validated where the setting is used.
    Text(&'static str),
    /// Sensitive text, which is never logged or returned to clients.
    Secret(&'static str),
    /// The default of a topic setting, whose type it shares.
    OfTopics(&'static str),
}

impl Kind {
    /// The placeholder for the value in `--help`.
    #[must_use]
    pub fn value_name(self) -> &'static str {
        match self {
            Self::Flag => "BOOL",
            Self::Int(name, ..)
            | Self::Long(name, ..)
            | Self::Text(name)
            | Self::Secret(name)
            | Self::OfTopics(name) => name,
        }
    }
}

/// Returns `Secret` for a text setting whose name is in the table of secret settings, and otherwise
/// the declared kind.
const fn kind_of(name: &str, declared: Kind) -> Kind {
    match declared {
        Text(placeholder) if is_secret_setting(name) => Secret(placeholder),
        other => other,
    }
}

macro_rules! settings {
    (@alias) => { None };
    (@alias $alias:literal) => { Some($alias) };
    ($(
        [$heading:literal]
        $($name:literal $(/ $alias:literal)? = $default:expr, $kind:expr, $about:literal;)*
    )*) => {
        /// All settings, in the order of `--help`.
        pub const SETTINGS: &[Setting] = &[$($(Setting {
            heading: $heading,
            name: $name,
            alias: settings!(@alias $($alias)?),
            default: $default,
            kind: kind_of($name, $kind),
            about: $about,
        },)*)*];
    };
}

settings! {
    ["Node"]
    "node.id" = "1", Int("N", 0, INT_MAX),
    "ID of this node, which must be unique in its cluster.";
    "process.roles" = "", Text("ROLE[,ROLE]"),
    "Roles of this node in a KRaft cluster: broker, controller or broker,controller. If empty, \
     the node is a standalone broker.";
    "weir.cluster.id" = "", Text("ID"),
    "ID of the cluster. A new cluster gets this ID, and the node refuses data and controllers of \
     another cluster. If empty, a new cluster gets a random ID.";
    "weir.standalone" = "false", Flag,
    "Whether to run as a standalone broker with one replica of each partition, even if other \
     settings describe a cluster.";
    "log.dirs" / "data-dir" = "weir-data", Text("DIR[,DIR]"),
    "Log directories, over which the broker spreads its partitions. Missing directories are \
     created.";
    "cordoned.log.dirs" = "", Text("DIR[,DIR]"),
    "Log directories that get no new partitions, or * for all, in which case the controller \
     assigns no new replica to this broker (KIP-1066).";
    "broker.rack" = "", Text("RACK"),
    "Rack of this broker. The controller spreads each partition's replicas across racks.";
    "weir.http.proxy" = "", Text("URL|none"),
    "HTTP proxy to the identity provider and the object store, as \
     http://[USER:PASSWORD@]HOST:PORT. If empty, the variables https_proxy and http_proxy apply.";
    "weir.http.no.proxy" = "", Text("HOST[,...]"),
    "Domains, addresses and CIDR ranges that are reached without the proxy. If empty, the variable \
     no_proxy applies.";
    "config.providers" = "", Text("NAME[,...]"),
    "Config providers that resolve placeholders such as ${env:NAME}; each needs \
     config.providers.NAME.class.";

    ["Logs and metrics"]
    "weir.log.level" = "info", Text("error|warn|info|debug"),
    "The least severe level that the node logs. Case is ignored, and Kafka's FATAL and TRACE mean \
     error and debug.";
    "weir.log.format" = "text", Text("text|json"),
    "Format of the log on standard error. With json, each line is one JSON object.";
    "weir.audit.log.file" = "", Text("FILE|stdout"),
    "Destination of the audit log, a JSON stream of authentications, denials, admin changes and \
     first accesses. If empty, the audit log is off.";
    "weir.metrics.listen" = "", Text("HOST:PORT"),
    "Address of the Prometheus endpoints /metrics and /metrics/groups, and of the health checks \
     /livez, /readyz and /insyncz. If empty, they are disabled.";
    "weir.metrics.names" = "weir", Text("weir|kafka"),
    "With kafka, the node also exports the metric names that Strimzi's dashboards and \
     kafka_exporter use.";

    ["Listeners"]
    "listeners" / "listen" = "127.0.0.1:9092", Text("[NAME://]HOST:PORT[,...]"),
    "Addresses to listen on. An unnamed listener uses PLAINTEXT, an empty host binds all \
     interfaces, and port 0 picks a free port.";
    "advertised.listeners" = "", Text("[NAME://]HOST:PORT[,...]"),
    "Addresses that clients use to reach each listener. A listener that is not listed advertises \
     its own address.";
    "listener.security.protocol.map" = "PLAINTEXT:PLAINTEXT", Text("NAME:PROTOCOL[,...]"),
    "Security protocol (PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL) of each named listener, such \
     as INTERNAL:PLAINTEXT,EXTERNAL:SASL_SSL.";
    "inter.broker.listener.name" = "", Text("NAME"),
    "Listener for traffic between brokers, which every broker must have. If \
     empty, PLAINTEXT or the only listener is used.";
    "security.inter.broker.protocol" = "PLAINTEXT", Text("PROTOCOL"),
    "If set, brokers communicate through the first listener with this security protocol. This is \
     an alternative to inter.broker.listener.name.";
    "controller.listener.names" = "CONTROLLER", Text("NAME"),
    "Names of the listeners that controllers serve. Nodes connect to the first.";

    ["TLS"]
    "ssl.keystore.location" = "", Text("FILE"),
    "Keystore file (JKS, PKCS12 or PEM) with this node's certificate and private key. To apply a \
     TLS or SASL setting to one listener, prefix it as in \
     listener.name.NAME.ssl.keystore.location.";
    "ssl.keystore.type" = "JKS", Text("JKS|PKCS12|PEM"),
    "Format of the keystore; the broker detects these three by content.";
    "ssl.keystore.password" = "", Text("PASSWORD"),
    "Password of the keystore file.";
    "ssl.key.password" = "", Text("PASSWORD"),
    "Password of the private key, if it differs from the keystore password.";
    "ssl.keystore.certificate.chain" = "", Text("PEM"),
    "Certificate chain in PEM format, as an alternative to a keystore file.";
    "ssl.certificate.location" = "", Text("FILE"),
    "PEM file with the certificate chain, if the keystore file has only the private key, as in a \
     TLS Secret of Kubernetes.";
    "ssl.keystore.key" = "", Text("PEM"),
    "Private key in PEM format, as an alternative to a keystore file.";
    "ssl.truststore.location" = "", Text("FILE"),
    "Truststore file (JKS, PKCS12 or PEM) for verifying the certificates of clients and other \
     nodes.";
    "ssl.truststore.type" = "JKS", Text("JKS|PKCS12|PEM"),
    "Format of the truststore; the broker detects these three by content.";
    "ssl.truststore.password" = "", Text("PASSWORD"),
    "Password of the truststore file.";
    "ssl.truststore.certificates" = "", Text("PEM"),
    "Trusted certificates in PEM format, as an alternative to a truststore file.";
    "ssl.crl.location" = "", Text("FILE"),
    "File with certificate revocation lists in PEM or DER. The issuer of each peer's certificate \
     must have a current list in it. The node reloads the file, and closes the connections of a \
     revoked client certificate.";
    "ssl.client.auth" = "none", Text("none|requested|required"),
    "Whether clients authenticate with a certificate (mutual TLS).";
    "ssl.principal.mapping.rules" = "DEFAULT", Text("RULE[,...]"),
    "Rules that map a certificate's distinguished name to a principal. RULE:^CN=(.*?),.*$/$1/ \
     selects the common name, and DEFAULT keeps the full name.";
    "ssl.enabled.protocols" = "TLSv1.2,TLSv1.3", Text("VERSION[,...]"),
    "The enabled TLS versions.";
    "ssl.protocol" = "TLSv1.3", Text("VERSION"),
    "The highest TLS version of connections to other nodes.";
    "ssl.cipher.suites" = "", Text("SUITE[,...]"),
    "The allowed cipher suites; empty allows every supported suite.";
    "ssl.endpoint.identification.algorithm" = "https", Text("https|"),
    "Host name verification for the certificates of other nodes. An empty value disables it.";

    ["Authentication"]
    "sasl.enabled.mechanisms" = "", Text("NAME[,...]"),
    "SASL mechanisms with which clients may authenticate: PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 or \
     OAUTHBEARER.";
    "sasl.jaas.config" = "", Text("LINE"),
    "JAAS entry with the PLAIN users (user_alice=\"PASSWORD\") and this node's credentials for \
     other nodes (username and password). It is usually set as \
     listener.name.NAME.plain.sasl.jaas.config.";
    "java.security.auth.login.config" = "", Text("FILE"),
    "JAAS file for listeners without sasl.jaas.config; the default is the -D option of this name \
     in KAFKA_OPTS.";
    "sasl.server.max.receive.size" = "524288", Int("BYTES", 1, INT_MAX),
    "The largest request that a client may send before it has authenticated.";
    "weir.initial.scram.users" = "", Text("USER[,...]"),
    "SCRAM users that a new cluster creates once, each as \
     SCRAM-SHA-512=[name=NAME,password=SECRET].";
    "weir.controller.scram.users" = "", Text("USER[,...]"),
    "SCRAM users that the controller listeners accept beside this node's own, in the syntax of \
     weir.initial.scram.users. A rotation of the nodes' user needs it.";
    "sasl.mechanism.inter.broker.protocol" = "", Text("NAME"),
    "SASL mechanism for connections between brokers.";
    "sasl.mechanism.controller.protocol" = "", Text("NAME"),
    "SASL mechanism for connections to controllers.";
    "connections.max.reauth.ms" = "0", Long("MS", 0, MAX),
    "Time after which a SASL connection must reauthenticate. With 0, only the expiry of an \
     OAUTHBEARER token ends a session.";
    "connection.failed.authentication.delay.ms" = "100", Int("MS", 0, 10_000),
    "Delay before the broker responds to a failed authentication.";
    "weir.close.connections.of.deleted.users" = "true", Flag,
    "Whether the broker closes the connections that authenticated with a SCRAM credential when \
     that credential is deleted. Kafka leaves them open.";

    ["OAuth"]
    "sasl.oauthbearer.jwks.endpoint.url" = "", Text("URL"),
    "The identity provider's key set (https:, http: or file:), against which OAUTHBEARER tokens \
     are verified. The prefix listener.name.NAME.oauthbearer. applies an OAuth setting to one \
     listener.";
    "sasl.oauthbearer.jwks.endpoint.refresh.ms" = "3600000", Long("MS", 0, MAX),
    "Time between scheduled fetches of the key set. A file is read at least every 5 seconds.";
    "sasl.oauthbearer.jwks.endpoint.retry.backoff.ms" = "100", Long("MS", 0, MAX),
    "Pause after a failed fetch of the key set. It doubles with each further failure.";
    "sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms" = "10000", Long("MS", 0, MAX),
    "The longest pause between failed fetches of the key set.";
    "sasl.oauthbearer.expected.audience" = "", Text("NAME[,...]"),
    "Audiences of which a token's aud claim must name at least one.";
    "sasl.oauthbearer.expected.issuer" = "", Text("ISSUER"),
    "The exact value that a token's iss claim must have.";
    "sasl.oauthbearer.allow.unverified.audience" = "false", Flag,
    "Whether the expected audience may be empty, so that tokens for any service are accepted.";
    "sasl.oauthbearer.allow.unverified.issuer" = "false", Flag,
    "Whether the expected issuer may be empty, so that the iss claim is not checked.";
    "sasl.oauthbearer.clock.skew.seconds" = "30", Int("SECONDS", 0, INT_MAX),
    "Tolerance for a token's exp and nbf claims.";
    "sasl.oauthbearer.sub.claim.name" = "sub", Text("CLAIM"),
    "Claim that holds the user name of the principal.";
    "sasl.oauthbearer.scope.claim.name" = "scope", Text("CLAIM"),
    "Claim that holds the scopes. A list in it may contain only strings. Scopes do not affect \
     authorization.";
    "sasl.oauthbearer.token.endpoint.url" = "", Text("URL"),
    "The token endpoint (https: or http:) or token file (file:) from which this node gets its \
     token for other nodes.";
    "sasl.oauthbearer.client.credentials.client.id" = "", Text("ID"),
    "This node's client ID at the token endpoint. The default is the JAAS option clientId.";
    "sasl.oauthbearer.client.credentials.client.secret" = "", Text("SECRET"),
    "This node's client secret. The default is the JAAS option clientSecret.";
    "sasl.oauthbearer.scope" = "", Text("SCOPE"),
    "Scope that this node requests for its token. The default is the JAAS option scope.";
    "sasl.oauthbearer.header.urlencode" = "false", Flag,
    "Whether the client ID and secret are URL-encoded in the request for a token.";

    ["Authorization"]
    "authorizer.class.name" = "", Text("CLASS"),
    "Set to StandardAuthorizer (or Kafka's full class name) to deny every operation that no ACL \
     allows. If empty, all operations are allowed.";
    "super.users" = "", Text("User:NAME[;...]"),
    "Principals that bypass ACLs. The list must include the principals of the cluster's nodes.";
    "allow.everyone.if.no.acl.found" = "false", Flag,
    "Whether all principals may access a resource that has no ACLs.";

    ["Topics"]
    "num.partitions" = "1", Int("N", 1, PARTITIONS_PER_TOPIC_MAX as i64),
    "Default number of partitions for a new topic.";
    "default.replication.factor" = "1", Int("N", 1, i16::MAX as i64),
    "Default replication factor for a new topic. Set it on the controllers; a broker's value \
     applies to the topics that it creates automatically.";
    "weir.clamp.replication.factor" = "false", Flag,
    "Whether a replication factor above the number of brokers is reduced to that number instead \
     of rejected. This suits applications written for a larger cluster. In a cluster, set it on \
     the controllers.";
    "auto.create.topics.enable" = "true", Flag,
    "Whether a metadata request for an unknown topic creates the topic.";
    "delete.topic.enable" = "true", Flag,
    "Whether clients may delete topics.";
    "controller.quota.window.num" = "11", Int("N", 1, INT_MAX),
    "Number of windows whose controller_mutation_rate a client may use in one burst. In a \
     cluster, set it on the controllers.";
    "controller.quota.window.size.seconds" = "1", Int("S", 1, INT_MAX),
    "Length of each window that controller.quota.window.num counts.";
    "message.max.bytes" = "1048588", Int("BYTES", 0, INT_MAX),
    "Maximum size of a record batch, including its header. A topic can override it with \
     max.message.bytes.";
    "compression.type" = "producer", OfTopics("CODEC"),
    "Codec of stored batches: producer (as sent), uncompressed, gzip, snappy, lz4 or zstd. A \
     topic can override it with compression.type.";
    "log.message.timestamp.type" = "CreateTime", OfTopics("TYPE"),
    "Source of record timestamps: CreateTime or LogAppendTime. A topic can override it with \
     message.timestamp.type.";
    "log.message.timestamp.after.max.ms" = "3600000", OfTopics("MS"),
    "The broker rejects records with a timestamp more than this far ahead of its clock. A topic \
     can override it with message.timestamp.after.max.ms.";
    "log.message.timestamp.before.max.ms" = "9223372036854775807", OfTopics("MS"),
    "The broker rejects records with a timestamp more than this far behind its clock. A topic can \
     override it with message.timestamp.before.max.ms.";
    "weir.record.validation" = "all", OfTopics("BATCHES"),
    "Which batches the broker validates record by record. The value uncompressed trusts the \
     header of a compressed batch, unless the topic is compacted or recompresses it. That saves \
     CPU, but a faulty producer can then block consumers or hide records from lookups by time. \
     A topic can override it with weir.record.validation.";

    ["Storage and durability"]
    "weir.durability" = "acks", OfTopics("LEVEL"),
    "When a write is acknowledged: memory, os (survives a process crash) or disk (fsynced; \
     survives a power failure). The value acks selects disk for acks=all and os otherwise. A \
     topic can override it with weir.durability.";
    "log.flush.interval.messages" = "9223372036854775807", OfTopics("N"),
    "Number of unflushed records that triggers an fsync, regardless of acks. A topic can override \
     it with flush.messages.";
    "log.flush.interval.ms" = "9223372036854775807", OfTopics("MS"),
    "Maximum time before a record is fsynced, regardless of acks. A topic can override it with \
     flush.ms.";
    "log.segment.bytes" = "1073741824", Int("BYTES", SEGMENT_BYTES_MIN as i64, INT_MAX),
    "Maximum size of a log segment. Segments never exceed 1 GiB. A topic can override it with \
     segment.bytes.";
    "log.roll.ms" = "604800000", OfTopics("MS"),
    "Age at which the active log segment is rolled. A topic can override it with segment.ms.";
    "weir.journal.bytes" = "201326592", Long("BYTES", 0, 1 << 32),
    "Journal space per log directory, which the shards share. The journal makes small writes to \
     many partitions durable with one fsync, and its size bounds crash recovery. With 0, each \
     partition fsyncs separately; any other value must be at least 24 MiB. The default grows \
     to 1 GiB with the active partitions, but all journals take at most a tenth of a volume and an eighth of the memory limit.";
    "weir.journal.flush.bytes.max" = "-1", Int("BYTES", -1, 2 << 20),
    "A partition's flush that needs an fsync goes through the journal up to this size, and otherwise \
     directly to its log segment. A lower value saves disk bandwidth, and a higher one saves IOPS; \
     durability is the same. Other flushes use the journal only while many partitions write, and \
     never above this size. With -1, the broker adapts the size to each disk and load.";
    "weir.tail.cache.bytes" = "67108864", Long("BYTES", 1 << 20, 1 << 40),
    "Memory for the newest records. The broker has one budget of this much per active shard, \
     counting at least two shards, and allocates it as records arrive. The default grows to \
     512 MiB in all with the active partitions. With all shards active, the cache \
     takes at most a quarter of the memory limit by default, and at most half if this is set.";
    "weir.tail.shared" = "auto", Text("auto|none|DIR"),
    "A tmpfs directory in which the tail cache survives a process crash, so that acks=1 need not \
     wait for the disk. The value auto uses /dev/shm except in containers. With none, acks=1 \
     waits for the disk write.";
    "weir.direct.io" = "true", Flag,
    "Whether writes bypass the page cache (O_DIRECT) where the file system supports it.";
    "weir.scrub.interval.ms" = "604800000", Long("MS", 0, 1 << 42),
    "Interval at which the node verifies all its stored batches and indexes, and repairs corrupt \
     ones where it can. With 0, it does not scrub.";
    "weir.scrub.max.bytes.per.second" = "16777216", Long("BYTES", 1024, MAX),
    "Maximum rate at which the broker reads its logs to scrub them. The default covers 10 TB in 7 \
     days. While clients are active, scrubbing also takes at most a fifth of the time.";
    "replica.alter.log.dirs.io.max.bytes.per.second" = "9223372036854775807", Long("BYTES", 1, MAX),
    "Throttle for moving replicas between log directories.";

    ["Retention and compaction"]
    "log.cleanup.policy" = "delete", OfTopics("POLICY"),
    "Cleanup policy for old records: delete, compact or compact,delete. A topic can override it \
     with cleanup.policy.";
    "log.retention.ms" = "604800000", OfTopics("MS"),
    "Age after which records are deleted. -1 means no time limit. A topic can override it with \
     retention.ms.";
    "log.retention.bytes" = "-1", OfTopics("BYTES"),
    "Partition size above which the oldest segment is deleted. -1 means no size limit. A topic \
     can override it with retention.bytes.";
    "log.retention.check.interval.ms" = "300000", Long("MS", 1, MAX),
    "Interval between retention checks.";
    "log.cleaner.enable" = "true", Flag,
    "Whether the broker compacts topics, including its internal topics.";
    "log.cleaner.backoff.ms" = "15000", Long("MS", 1, MAX),
    "Interval at which the log cleaner looks for logs to compact.";
    "log.cleaner.dedupe.buffer.size" = "134217728", Long("BYTES", 4096, 1 << 40),
    "Log cleaner memory of the broker, at 20 bytes per key. A log with more keys needs several \
     passes. The default is reduced to fit the memory limit.";
    "log.cleaner.delete.retention.ms" = "86400000", OfTopics("MS"),
    "Time for which compaction retains tombstones. A topic can override it with \
     delete.retention.ms.";
    "log.cleaner.max.compaction.lag.ms" = "9223372036854775807", OfTopics("MS"),
    "Approximate maximum time before a superseded record is compacted. A topic can override it \
     with max.compaction.lag.ms.";
    "log.cleaner.min.compaction.lag.ms" = "0", OfTopics("MS"),
    "Minimum age of a record before it can be compacted. A topic can override it with \
     min.compaction.lag.ms.";
    "log.cleaner.min.cleanable.ratio" = "0.5", OfTopics("RATIO"),
    "Fraction of a log that must be uncompacted (dirty) before the log is compacted. A topic can \
     override it with min.cleanable.dirty.ratio.";

    ["Tiered storage"]
    "weir.remote.storage.url" = "", Text("URL"),
    "Object store for topics with remote.storage.enable=true, as s3://BUCKET/PREFIX or \
     file:///DIR. All brokers of a cluster need the same store. If empty, tiered storage is \
     disabled.";
    "weir.remote.storage.endpoint" = "", Text("URL"),
    "Address of an S3-compatible store, such as https://minio.example:9000. If empty, the broker \
     uses Amazon S3.";
    "weir.remote.storage.region" = "", Text("REGION"),
    "Region of the bucket, for which the broker signs its requests.";
    "weir.remote.storage.path.style" = "", Text("true|false"),
    "Whether requests name the bucket in the path instead of the host name. If empty, they do so \
     when weir.remote.storage.endpoint is set.";
    "weir.remote.storage.credentials" = "auto", Text("SOURCE"),
    "Source of the credentials for the store: auto, settings, environment, web-identity, container \
     or instance. The broker contacts the instance metadata service only with instance.";
    "weir.remote.storage.access.key.id" = "", Text("ID"),
    "Access key ID for the store.";
    "weir.remote.storage.secret.access.key" = "", Text("SECRET"),
    "Secret access key for the store.";
    "weir.remote.storage.session.token" = "", Text("TOKEN"),
    "Session token, if the access key is temporary.";
    "weir.remote.storage.ca.file" = "", Text("FILE"),
    "PEM file with the certificates that verify the store. If empty, the system's are used.";
    "weir.remote.storage.server.side.encryption" = "", Text("ALGORITHM"),
    "Server-side encryption that each upload requests: AES256, aws:kms or aws:kms:dsse. If empty, \
     the bucket's default applies.";
    "weir.remote.storage.kms.key.id" = "", Text("KEY"),
    "ID or ARN of the KMS key for that encryption. If empty, the store chooses the key.";
    "remote.log.storage.system.enable" = "false", Flag,
    "Whether topics may be tiered. weir.remote.storage.url implies true, so set this only on nodes \
     that are controllers and not brokers.";
    "log.local.retention.ms" = "-2", OfTopics("MS"),
    "Age after which uploaded segments leave the local disk. -2 means the topic's total retention. \
     A topic can override it with local.retention.ms.";
    "log.local.retention.bytes" = "-2", OfTopics("BYTES"),
    "Local partition size above which the oldest uploaded segment leaves the disk. -2 means the \
     topic's total retention. A topic can override it with local.retention.bytes.";
    "log.remote.copy.lag.ms" = "0", OfTopics("MS"),
    "Age at which a delayed upload is due. 0 means no delay, and -1 means the local retention. A \
     topic can override it with remote.copy.lag.ms.";
    "log.remote.copy.lag.bytes" = "-1", OfTopics("BYTES"),
    "Amount of newer data at which a delayed upload is due. 0 means no delay, and -1 means the \
     local retention. A topic can override it with remote.copy.lag.bytes.";
    "weir.remote.object.bytes" = "67108864", Long("BYTES", 1024, 1 << 30),
    "Size at which the leader ends an object and uploads it. The default is reduced to fit the \
     memory limit.";
    "weir.remote.uploads.max" = "4", Int("N", 1, 1024),
    "Maximum number of uploads in progress on the broker. Each holds one object in memory. The \
     default is raised to as many objects as fit into 1/16 of the memory limit, up to 64.";
    "weir.remote.upload.interval.ms" = "3600000", Long("MS", 1, 1 << 40),
    "Time after which the leader uploads records that do not fill an object. A restore from the \
     bucket loses the records of up to this time.";
    // Each 2 MiB can take two of the 65,530 memory mappings that a process may have.
    "weir.remote.upload.buffer.bytes" = "17179869184", Long("BYTES", 0, 1 << 35),
    "Memory in which leaders keep records until their upload, across all shards. The broker \
     allocates it as records arrive, and uploads the records that do not fit from the disk. The \
     default is reduced to what the other budgets leave of the memory limit, and to a third of that \
     limit.";
    "weir.remote.cache.bytes" = "268435456", Long("BYTES", 1 << 20, 1 << 40),
    "Memory for records that were read from the store, across all shards. The default is reduced \
     to fit the memory limit.";
    "weir.remote.delete.delay.ms" = "600000", Long("MS", 0, 1 << 40),
    "Time for which an expired or replaced object stays in the store, so that readers can finish.";
    "weir.remote.deleted.topic.retention.ms" = "86400000", Long("MS", 0, 1 << 40),
    "Time for which the objects of a deleted topic stay in the store, so that the topic can be \
     restored.";
    "weir.remote.replication.interval.ms" = "250", Long("MS", 1, 1000),
    "Interval at which a leader uploads the records of topics with weir.remote.replication.enable \
     for its followers. It is at most an eighth of replica.lag.time.max.ms. A leader uploads \
     sooner while it has much to send.";
    "weir.remote.replication.min.bytes" = "300000", Long("BYTES", 0, 1 << 30),
    "Bytes for all followers in one such interval from which a leader uses the store. Less travels \
     directly, because the requests would cost more than the traffic.";
    "weir.remote.snapshot.interval.ms" = "300000", Long("MS", 1, 1 << 40),
    "Interval at which topics, settings, ACLs and group offsets are saved to the store for `weir \
     remote restore`.";
    "weir.remote.snapshot.scram.credentials" = "false", Flag,
    "Whether those snapshots include the salted password hashes of SCRAM users.";
    "remote.log.manager.task.interval.ms" = "5000", Long("MS", 1, 1 << 40),
    "Interval at which the broker looks for records to upload, segments to evict and objects to \
     delete.";
    "remote.log.manager.copy.max.bytes.per.second" = "9223372036854775807", Long("BYTES", 1, MAX),
    "Throttle for the broker's uploads to the store.";
    "remote.log.manager.fetch.max.bytes.per.second" = "9223372036854775807", Long("BYTES", 1, MAX),
    "Throttle for the broker's downloads from the store.";
    "remote.list.offsets.request.timeout.ms" = "30000", Long("MS", 1, 1 << 40),
    "Time for which a lookup by timestamp waits for the store, unless the request has its own \
     timeout.";

    ["Replication"]
    "min.insync.replicas" = "1", OfTopics("N"),
    "Minimum ISR size at which the leader accepts acks=all writes. A topic can override it with \
     min.insync.replicas.";
    "unclean.leader.election.enable" = "false", OfTopics("BOOL"),
    "Whether a replica outside the ISR may become leader as a last resort, which can lose \
     records. Set it on the controllers.";
    "replica.lag.time.max.ms" = "30000", Long("MS", 1, MAX),
    "The leader removes a follower from the ISR if it has not caught up within this time.";
    "weir.replica.slow.ms" = "2000", Int("MS", 0, INT_MAX),
    "A follower or leader that delays acks=all writes for this time leaves the ISR temporarily, \
     if enough other replicas keep up. 0 disables this.";
    "num.replica.fetchers" = "1", Int("N", 1, 64),
    "The number of connections over which each active shard fetches its in-sync partitions from one \
     leader. Lagging partitions use as many further connections. A shadow uses one.";
    "replica.fetch.max.bytes" = "1048576", Int("BYTES", 0, INT_MAX),
    "The number of bytes that a follower fetches per partition; a larger first batch is still \
     returned. The default does not limit replication through the bucket.";
    "replica.fetch.response.max.bytes" = "10485760", Int("BYTES", 0, INT_MAX),
    "The number of bytes that a follower fetches per request; a larger first batch is still \
     returned. The default does not limit replication through the bucket.";
    "replica.fetch.min.bytes" = "1", Int("BYTES", 0, INT_MAX),
    "The number of bytes for which a follower's fetch waits.";
    "replica.fetch.wait.max.ms" = "500", Int("MS", 1, 2500),
    "The longest wait of a follower's fetch; unless this is set, an idle follower waits up to \
     2500 ms.";
    "replica.high.watermark.checkpoint.interval.ms" = "5000", Long("MS", 1, MAX),
    "Interval between high watermark checkpoints, which make committed records readable \
     immediately after a restart.";
    "replica.selector.class" = "", Text("CLASS"),
    "Set to RackAwareReplicaSelector (or Kafka's full class name) to let consumers fetch from a \
     replica in their client.rack (KIP-392). If empty, consumers fetch from the leader.";
    "weir.replica.mode" = "member", Text("member|shadow"),
    "With shadow, the broker stays fenced: it replicates its assigned partitions, but never joins \
     the ISR or becomes leader.";

    ["Controller quorum and failover"]
    "controller.quorum.bootstrap.servers" = "", Text("HOST:PORT[,...]"),
    "Addresses of the controllers. A new cluster bootstraps once all of them are running.";
    "controller.quorum.voters" = "", Text("ID@HOST:PORT[,...]"),
    "Node IDs and addresses of the controllers, as an alternative to \
     controller.quorum.bootstrap.servers.";
    "controller.quorum.auto.join.enable" = "false", Flag,
    "Whether a new controller becomes a voter automatically. Otherwise, add it with `weir cluster \
     add-controller`.";
    "controller.quorum.election.timeout.ms" = "1000", Int("MS", 10, INT_MAX),
    "Time after which an undecided Raft election is restarted.";
    "controller.quorum.fetch.timeout.ms" = "2000", Int("MS", 20, INT_MAX),
    "Time without a response from the active controller after which the voters elect a new one.";
    "metadata.log.dir" = "", Text("DIR"),
    "Directory of a controller's metadata log. If empty, it is the entry of log.dirs that already \
     holds the log, or else the first.";
    "metadata.log.max.record.bytes.between.snapshots" = "20971520", Long("BYTES", 4096, 1 << 40),
    "Growth of the metadata log after which a controller writes a snapshot.";
    "broker.heartbeat.interval.ms" = "2000", Int("MS", 1, INT_MAX),
    "Interval between a broker's heartbeats to the controller.";
    "broker.session.timeout.ms" = "9000", Int("MS", 10, INT_MAX),
    "Time without a heartbeat after which the controller fences a broker and elects new leaders. \
     Use the same value on controllers and brokers.";
    "controlled.shutdown.enable" = "true", Flag,
    "Whether the broker moves leadership to other replicas before it stops.";
    "auto.leader.rebalance.enable" = "true", Flag,
    "Whether leadership returns to the preferred leaders automatically. Set it on the \
     controllers.";
    "leader.imbalance.check.interval.seconds" = "300", Long("S", 1, 1 << 40),
    "Interval between automatic preferred leader elections.";

    ["Consumer groups"]
    "group.coordinator.rebalance.protocols" = "classic,consumer,streams", Text("NAME[,...]"),
    "The enabled group protocols; classic and share groups are always enabled.";
    "group.initial.rebalance.delay.ms" = "3000", Int("MS", 0, INT_MAX),
    "Time for which the first rebalance of an empty group waits for more members.";
    "group.min.session.timeout.ms" = "6000", Int("MS", 1, INT_MAX),
    "Minimum session timeout that a classic group member may request.";
    "group.max.session.timeout.ms" = "1800000", Int("MS", 1, INT_MAX),
    "Maximum session timeout that a classic group member may request.";
    "group.max.size" = "2147483647", Int("N", 1, INT_MAX),
    "Maximum number of members in a classic group.";
    "group.consumer.session.timeout.ms" = "45000", Int("MS", 1, INT_MAX),
    "Time without a heartbeat after which a member that uses the consumer protocol (KIP-848) is \
     removed.";
    "group.consumer.heartbeat.interval.ms" = "5000", Int("MS", 1, INT_MAX),
    "Heartbeat interval of members that use the consumer protocol.";
    "group.consumer.max.size" = "2147483647", Int("N", 1, INT_MAX),
    "Maximum number of members in a group that uses the consumer protocol.";
    "group.consumer.assignors" = "uniform,range", Text("NAME[,...]"),
    "Server-side assignors for the consumer protocol. The first is the default.";
    "group.consumer.migration.policy" = "bidirectional", Text("POLICY"),
    "Allowed protocol changes of a group with members: bidirectional, upgrade (to consumer), \
     downgrade (to classic) or disabled.";
    "offsets.topic.num.partitions" = "50", Int("N", 1, 10_000),
    "Number of partitions with which __consumer_offsets is created.";
    "offsets.topic.replication.factor" = "3", Int("N", 1, 32_767),
    "Replication factor of __consumer_offsets in a cluster. Groups are unavailable until there \
     are enough brokers to create it.";
    "offsets.retention.minutes" = "10080", Int("MINUTES", 1, INT_MAX),
    "Time after which the committed offsets of an empty group expire.";
    "offsets.retention.check.interval.ms" = "600000", Long("MS", 1, MAX),
    "Interval between checks for expired offsets.";
    "offset.metadata.max.bytes" = "4096", Int("BYTES", 0, INT_MAX),
    "Maximum size of the metadata in an offset commit.";
    "weir.groups.per.partition.max" = "10000", Int("N", 1, INT_MAX),
    "Maximum number of groups per partition of __consumer_offsets. Additional groups are \
     rejected.";

    ["Share groups"]
    "group.share.session.timeout.ms" = "45000", Int("MS", 1, INT_MAX),
    "Time without a heartbeat after which a share group member (KIP-932) is removed. A group can \
     override it with share.session.timeout.ms.";
    "group.share.heartbeat.interval.ms" = "5000", Int("MS", 1, INT_MAX),
    "Heartbeat interval of share group members. A group can override it with \
     share.heartbeat.interval.ms.";
    "group.share.max.size" = "200", Int("N", 1, 1000),
    "Maximum number of members in a share group.";
    "group.share.delivery.count.limit" = "5", Int("N", 2, INT_MAX),
    "Maximum number of delivery attempts before a record is archived. A group can override it \
     with share.delivery.count.limit.";
    "group.share.record.lock.duration.ms" = "30000", Int("MS", 1000, INT_MAX),
    "Duration of a record's acquisition lock, after which the record can be redelivered. A group \
     can override it with share.record.lock.duration.ms.";
    "group.share.partition.max.record.locks" = "2000", Int("N", 100, INT_MAX),
    "Maximum number of in-flight records per share partition, counted from its start offset. A \
     group can override it with share.partition.max.record.locks.";
    "group.share.max.share.sessions" = "2000", Int("N", 1, 1_000_000),
    "Maximum number of share sessions on the broker.";
    "errors.deadletterqueue.topic.name.prefix" = "dlq.", Text("PREFIX"),
    "Required name prefix of dead letter topics (KIP-1191). A group selects its topic with \
     errors.deadletterqueue.topic.name.";
    "errors.deadletterqueue.auto.create.topics.enable" = "false", Flag,
    "Whether the broker creates a dead letter topic on first use.";
    "share.coordinator.state.topic.num.partitions" = "50", Int("N", 1, 10_000),
    "Number of partitions with which __share_group_state is created.";
    "share.coordinator.state.topic.replication.factor" = "3", Int("N", 1, 32_767),
    "Replication factor of __share_group_state in a cluster. The topic is not created until there \
     are enough brokers.";
    "share.coordinator.state.topic.min.isr" = "2", Int("N", 1, 32_767),
    "The min.insync.replicas with which a cluster creates __share_group_state.";
    "share.coordinator.state.topic.prune.interval.ms" = "300000", Int("MS", 1, INT_MAX),
    "Interval at which obsolete records are deleted from __share_group_state if it is not \
     compacted, as in a cluster.";

    ["Streams groups"]
    "group.streams.session.timeout.ms" = "45000", Int("MS", 1, INT_MAX),
    "Time without a heartbeat after which a streams group member (KIP-1071) is removed. A group \
     can override it with streams.session.timeout.ms.";
    "group.streams.heartbeat.interval.ms" = "5000", Int("MS", 1, INT_MAX),
    "Heartbeat interval of streams group members. A group can override it with \
     streams.heartbeat.interval.ms.";
    "group.streams.max.size" = "2147483647", Int("N", 1, INT_MAX),
    "Maximum number of members in a streams group.";
    "group.streams.initial.rebalance.delay.ms" = "3000", Int("MS", 0, INT_MAX),
    "Time for which the first task assignment of a streams group waits for more members. A group \
     can override it with streams.initial.rebalance.delay.ms.";
    "group.streams.num.standby.replicas" = "0", Int("N", 0, 100),
    "Number of standby replicas for each stateful task. A group can override it with \
     streams.num.standby.replicas.";
    "group.streams.num.warmup.replicas" = "2", Int("N", 0, 1000),
    "Maximum number of warm-up replicas per group, which restore a task's state before the task \
     moves. A group can override it with streams.num.warmup.replicas.";
    "group.streams.acceptable.recovery.lag" = "10000", Long("RECORDS", 0, MAX),
    "Maximum lag in records at which a replica of a task's state may take over the task. A group \
     can override it with streams.acceptable.recovery.lag.";
    "group.streams.task.offset.interval.ms" = "60000", Int("MS", 1, INT_MAX),
    "Interval at which members report the changelog offsets of their tasks. A group can override \
     it with streams.task.offset.interval.ms.";

    ["Transactions"]
    "transaction.state.log.num.partitions" = "50", Int("N", 1, 10_000),
    "Number of partitions with which __transaction_state is created.";
    "transaction.state.log.replication.factor" = "3", Int("N", 1, 32_767),
    "Replication factor of __transaction_state in a cluster. Transactions are unavailable until \
     there are enough brokers to create it.";
    "transaction.state.log.min.isr" = "2", Int("N", 1, 32_767),
    "The min.insync.replicas with which a cluster creates __transaction_state.";
    "transaction.max.timeout.ms" = "900000", Int("MS", 1, INT_MAX),
    "Maximum transaction timeout that a producer may request.";
    "transactional.id.expiration.ms" = "604800000", Int("MS", 1, MAX),
    "Time after which an unused transactional ID expires.";
    "weir.transactional.ids.per.partition.max" = "10000", Int("N", 1, INT_MAX),
    "Maximum number of transactional IDs per partition of __transaction_state. Additional IDs are \
     rejected.";
    "producer.id.expiration.ms" = "86400000", Int("MS", 1, MAX),
    "Time without a write after which a producer's deduplication state expires.";
    "weir.producer.ids.per.partition.max" = "1000000", Int("N", 100, INT_MAX),
    "Number of unexpired producer IDs, of about 250 bytes each, at which a partition evicts the \
     quarter that was idle longest. A retry of an evicted producer is stored again.";

    ["Connections and requests"]
    "max.connections" = "2147483647", Int("N", 1, INT_MAX),
    "Maximum number of connections to the broker, capped below half of the open file limit. \
     Additional connections wait, except on the inter-broker listener of a broker with several \
     listeners.";
    "max.connections.per.ip" = "2147483647", Int("N", 0, INT_MAX),
    "Maximum number of connections from one IP address. Additional connections are closed.";
    "max.connections.per.ip.overrides" = "", Text("HOST:N[,...]"),
    "Connection limits that replace max.connections.per.ip for individual addresses.";
    "max.connection.creation.rate" = "2147483647", Int("N", 1, INT_MAX),
    "Maximum number of new connections per second, which may arrive in one burst. Additional \
     connections wait.";
    "connections.max.idle.ms" = "600000", Long("MS", i64::MIN, MAX),
    "Time after which the broker closes an idle connection. -1 disables the timeout.";
    "socket.request.max.bytes" = "104857600", Int("BYTES", 1024, INT_MAX),
    "Maximum request size. A larger request closes its connection. The default is reduced to an \
     eighth of the memory limit.";
    "queued.max.request.bytes" = "134217728", Long("BYTES", 1 << 20, 1 << 40),
    "Memory for requests in progress, across all shards. The same amount again is available for \
     receiving requests over 1 MiB, and for waiting fetches. When it is exhausted, new requests \
     wait, and fetches return within 500 ms. The default is reduced to 1/16 of the memory limit. \
     With an object store and a rack, it is also raised to that, up to 2 GiB.";
    "weir.queued.max.answer.bytes" = "134217728", Long("BYTES", 1 << 20, 1 << 40),
    "Memory for unsent fetch responses, across all shards. Fetches return less data as it fills, \
     but followers can always use a quarter of this amount. Other responses have the same amount \
     again, beyond which large ones wait. Connections that do not read are closed when other \
     clients lack either. A follower has the same amount again for downloads from the bucket. The \
     default follows the memory limit like that of queued.max.request.bytes.";
    "fetch.max.bytes" = "57671680", Int("BYTES", 1024, INT_MAX),
    "The maximum size of a fetch response; a larger first batch is still returned. The default \
     does not limit replication through the bucket.";
    "weir.fetch.check.crcs" = "true", Flag,
    "Whether the broker verifies the batches that it sends to consumers from the page cache \
     without a copy. With false, a consumer can get corrupt records, as in Kafka. Batches for \
     followers, and those that the broker copies, as over TLS, are always verified.";
    "weir.fetch.linger.ms" = "2", Int("MS", 0, 100),
    "Maximum time for which the broker gathers batches for a caught-up consumer of busy \
     partitions. This trades latency for less CPU. 0 returns each batch immediately. Unless \
     this is set, only a fetch of very many partitions waits that long.";
    "max.incremental.fetch.session.cache.slots" = "1000", Int("N", 0, 1_000_000),
    "Maximum number of fetch sessions on the broker. At the limit, sessions that were unused for \
     two minutes are evicted.";
    "max.request.partition.size.limit" = "2000", Int("N", 1, INT_MAX),
    "The maximum number of partitions in a DescribeTopicPartitions response.";

    ["Quotas"]
    "quota.window.num" = "11", Int("N", 1, 3600),
    "Number of windows over which the broker measures byte rates, request time and connection \
     rates for client quotas. An idle client may use the quota of all windows but one at once.";
    "quota.window.size.seconds" = "1", Int("SECONDS", 1, 3600),
    "Length of each of these windows, and the longest throttle time for request time.";

    ["Shadow cluster"]
    "weir.shadow.of" = "", Text("HOST:PORT[,...]"),
    "Bootstrap servers of a cluster whose topics this standalone broker replicates with their \
     offsets, for disaster recovery or migration. A shadow rejects writes.";
    "weir.shadow.command.config" = "", Text("FILE"),
    "Client properties file (TLS, SASL) for the source cluster.";
    "weir.shadow.controllers" = "", Text("HOST:PORT[,...]"),
    "Controllers of the source cluster, from whose metadata log the shadow copies SCRAM users.";
    "weir.shadow.controller.command.config" = "", Text("FILE"),
    "Client properties file for weir.shadow.controllers. The default is \
     weir.shadow.command.config.";

    ["Threads and I/O"]
    "weir.shards" / "shards" = "0", Int("N", 0, 256),
    "Number of threads that can serve requests. 0 means one per CPU, but no more than the \
     container's CPU quota and no more than one per 64 MiB of the memory limit. From 8 CPUs on, it \
     leaves one in 16 for interrupts.";
    "weir.shards.active.min" = "1", Int("N", 1, 256),
    "Minimum number of shards over which partitions and connections are spread. The broker doubles \
     the number while a shard is saturated, and halves it when the load falls. A value of at least \
     weir.shards keeps all shards active.";
    "weir.io" = "auto", Text("auto|uring|epoll"),
    "I/O back end. auto uses io_uring and falls back to epoll where io_uring is denied; \
     durability is the same on both.";
    "weir.pin.threads" = "auto", Text("auto|true|false"),
    "Whether each shard is pinned to one CPU. auto pins only if the shards fill the allowed \
     CPUs as by default, with no lower CPU quota, and, in a container, a cpuset of its own.";
    "weir.shards.as.brokers" = "false", Flag,
    "Whether a standalone broker advertises each shard as a separate broker, so that requests go \
     directly to the owning core. Shard N uses the listener's port plus N, which must be free and \
     reachable by clients.";
}

impl Setting {
    /// Looks up a setting by name.
    pub(crate) fn find(name: &str) -> Option<&'static Self> {
        SETTINGS.iter().find(|setting| setting.name == name)
    }

    /// The topic config whose default this setting provides, if any.
    pub fn of_topics(&self) -> Option<&'static TopicSetting> {
        TOPIC_SETTINGS.iter().find(|topic| topic.from_broker == Some(self.name))
    }

    /// Validates a value and returns its canonical form, in which it is stored and reported.
    pub(super) fn read(&self, value: &str) -> Result<String, String> {
        let name = self.name;
        let read = match self.kind {
            Int(_, low, high) | Long(_, low, high) => {
                let parsed = value.parse::<i64>().ok().filter(|n| (low..=high).contains(n));
                let what = || format!("is not a whole number from {low} to {high}");
                parsed.map(|n| n.to_string()).ok_or_else(what)
            }
            Flag => {
                let is = |word: &&str| value.eq_ignore_ascii_case(word);
                let found = ["true", "false"].into_iter().find(is).map(str::to_owned);
                found.ok_or_else(|| "is neither true nor false".to_owned())
            }
            Text(_) if name == LOG_LEVEL => {
                let level = log_level::canonical(value).map(str::to_owned);
                level.map_err(|why| format!("is not a log level; {why}"))
            }
            Text(_) | Secret(_) | OfTopics(_) => Ok(value.to_owned()),
        };
        let read = read.map_err(|what| format!("{name}={value:?} {what}"))?;
        match self.of_topics() {
            Some(topic) => topic.kind.read(&read).map_err(|why| format!("{name}={value:?}: {why}")),
            None => Ok(read),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_of_secrets_names_exactly_the_settings_that_look_secret() {
        for name in model::secret_settings::SECRET_SETTINGS {
            assert!(Setting::find(name).is_some_and(|one| matches!(one.kind, Secret(_))), "{name}");
        }
        // `weir.remote.storage.credentials` is no secret: it only selects the credentials' source.
        let others = SETTINGS.iter().filter(|one| one.name != "weir.remote.storage.credentials");
        for Setting { name, kind, .. } in others {
            assert!(!matches!(kind, Text(_)) || !model::text::is_secret_name(name), "{name}");
        }
    }

    #[test]
    fn topic_defaults_have_topic_setting_and_all_defaults_are_valid() {
        for setting in SETTINGS {
            let is_of_topics = matches!(setting.kind, OfTopics(_));
            assert!(!is_of_topics || setting.of_topics().is_some(), "{}", setting.name);
            assert_eq!(setting.read(setting.default).as_deref(), Ok(setting.default));
        }
    }
}
