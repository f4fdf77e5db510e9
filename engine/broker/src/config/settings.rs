//! Every setting of the broker, declared once: flags, TOML keys, `--help` and DescribeConfigs.

use Kind::{Flag, Int, Long, OfTopics, Secret, Text};
use metadata::topic_settings::{TOPIC_SETTINGS, TopicSetting};
use model::limits::{PARTITIONS_PER_TOPIC_MAX, SEGMENT_BYTES_MIN};

pub(super) const INT_MAX: i64 = i32::MAX as i64;
const MAX: i64 = i64::MAX;

/// One setting.
#[derive(Clone, Copy, Debug)]
pub struct Setting {
    /// Kafka's name where Kafka has one: the TOML key and the long flag.
    pub name: &'static str,
    /// A second, shorter flag.
    pub alias: Option<&'static str>,
    /// What it is unless set.
    pub default: &'static str,
    /// What values it takes.
    pub kind: Kind,
    /// What it does.
    pub about: &'static str,
}

/// What values a setting takes. The text is what `--help` calls them.
#[derive(Clone, Copy, Debug)]
pub enum Kind {
    /// A whole number in this range, of 32 bits in Kafka.
    Int(&'static str, i64, i64),
    /// A whole number in this range, of 64 bits in Kafka.
    Long(&'static str, i64, i64),
    /// true or false.
    Flag,
    /// Text; what it must be is checked by whoever reads it.
    Text(&'static str),
    /// The same, and nobody is told.
    Secret(&'static str),
    /// What the topic setting takes that comes from it unless set.
    OfTopics(&'static str),
}

impl Kind {
    /// What `--help` calls its values.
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

macro_rules! settings {
    (@alias) => { None };
    (@alias $alias:literal) => { Some($alias) };
    ($($name:literal $(/ $alias:literal)? = $default:expr, $kind:expr, $about:literal;)*) => {
        /// The settings, in the order of `--help`.
        pub const SETTINGS: &[Setting] = &[$(Setting {
            name: $name,
            alias: settings!(@alias $($alias)?),
            default: $default,
            kind: $kind,
            about: $about,
        },)*];
    };
}

settings! {
    "log.dirs" / "data-dir" = "weir-data", Text("DIR[,DIR]"),
    "Directories that hold the data; made if absent; partitions are spread over them";
    "listeners" / "listen" = "127.0.0.1:9092", Text("[NAME://]HOST:PORT[,...]"),
    "Addresses to listen on, PLAINTEXT unless they have a name; no host: all addresses; port 0 picks a \
     free one";
    "advertised.listeners" = "", Text("[NAME://]HOST:PORT[,...]"),
    "What the clients of each listener are told to connect to; those not named here: what they listen on";
    "listener.security.protocol.map" = "PLAINTEXT:PLAINTEXT", Text("NAME:PROTOCOL[,...]"),
    "What each listener with a name of its own speaks: INTERNAL:PLAINTEXT,EXTERNAL:SASL_SSL; there are PLAINTEXT, \
     SSL, SASL_PLAINTEXT and SASL_SSL";
    "config.providers" = "", Text("NAME[,...]"),
    "Config providers that resolve placeholders such as ${env:NAME}; each needs config.providers.NAME.class";
    "ssl.keystore.location" = "", Text("FILE"),
    "Certificate and key of this node, JKS, PKCS12 or PEM, for listeners with TLS. This and the other ssl. and sasl. settings \
     hold for one listener alone as listener.name.NAME.ssl.keystore.location";
    "ssl.keystore.password" = "", Secret("PASSWORD"),
    "What opens it";
    "ssl.key.password" = "", Secret("PASSWORD"),
    "What opens the key in it, if that is something else";
    "ssl.keystore.certificate.chain" = "", Secret("PEM"),
    "The certificate itself, in place of a file";
    "ssl.keystore.key" = "", Secret("PEM"),
    "The key itself, in place of a file";
    "ssl.truststore.location" = "", Text("FILE"),
    "Whose certificates count, JKS, PKCS12 or PEM: of clients, and of the other nodes of a cluster";
    "ssl.truststore.password" = "", Secret("PASSWORD"),
    "What opens it";
    "ssl.truststore.certificates" = "", Secret("PEM"),
    "These certificates themselves, in place of a file";
    "ssl.client.auth" = "none", Text("none|requested|required"),
    "Whether clients show a certificate, which then says who they are";
    "ssl.principal.mapping.rules" = "DEFAULT", Text("RULE[,...]"),
    "What the owner of a certificate is called: RULE:^CN=(.*?),.*$/$1/ takes the name, DEFAULT all there is";
    "ssl.enabled.protocols" = "TLSv1.2,TLSv1.3", Text("VERSION[,...]"),
    "Versions of TLS that are spoken";
    "ssl.protocol" = "TLSv1.3", Text("VERSION"),
    "The highest TLS version of connections to other nodes";
    "ssl.cipher.suites" = "", Text("SUITE[,...]"),
    "The allowed cipher suites; empty allows every supported suite";
    "ssl.keystore.type" = "JKS", Text("JKS|PKCS12|PEM"),
    "Format of the keystore; the broker detects these three by content";
    "ssl.truststore.type" = "JKS", Text("JKS|PKCS12|PEM"),
    "Format of the truststore; the broker detects these three by content";
    "ssl.endpoint.identification.algorithm" = "https", Text("https|"),
    "Whether the certificates of other nodes must name their hosts; empty: not";
    "sasl.enabled.mechanisms" = "", Text("NAME[,...]"),
    "How clients of listeners with SASL may log in: PLAIN, SCRAM-SHA-256, SCRAM-SHA-512";
    "sasl.jaas.config" = "", Secret("LINE"),
    "The users of PLAIN (user_alice=\"PASSWORD\"), and how this node logs in at others (username=... password=...); \
     usually as listener.name.NAME.plain.sasl.jaas.config";
    "java.security.auth.login.config" = "", Text("FILE"),
    "JAAS file for listeners without sasl.jaas.config; the default is the -D option of this name in KAFKA_OPTS";
    "sasl.server.max.receive.size" = "524288", Int("BYTES", 1, INT_MAX),
    "The largest request that a client may send before it has authenticated";
    "weir.initial.scram.users" = "", Secret("USER[,...]"),
    "SCRAM users that a new cluster creates once, each as SCRAM-SHA-512=[name=NAME,password=SECRET]";
    "sasl.mechanism.inter.broker.protocol" = "", Text("NAME"),
    "How brokers of a cluster log in at each other, if their listener has SASL";
    "sasl.mechanism.controller.protocol" = "", Text("NAME"),
    "How nodes of a cluster log in at its controllers, if those have SASL";
    "connections.max.reauth.ms" = "0", Long("MS", 0, MAX),
    "A login holds for so long, then its connection must log in again; 0: as long as the connection";
    "connection.failed.authentication.delay.ms" = "100", Int("MS", 0, 10_000),
    "Who gives a wrong password hears of it after so long";
    "authorizer.class.name" = "", Text("CLASS"),
    "StandardAuthorizer, or Kafka's full name of it: clients may only do what ACLs allow; empty: everything";
    "super.users" = "", Text("User:NAME[;...]"),
    "Who may do everything, whatever ACLs say; the nodes of a cluster must be among them";
    "allow.everyone.if.no.acl.found" = "false", Flag,
    "Whether everybody may do everything with what no ACL speaks of";
    "weir.metrics.listen" = "", Text("HOST:PORT"),
    "Address that answers GET /metrics, for Prometheus; empty: none";
    "node.id" = "1", Int("N", 0, INT_MAX),
    "This broker's id";
    "num.partitions" = "1", Int("N", 1, PARTITIONS_PER_TOPIC_MAX as i64),
    "Partitions of a topic that is created without saying how many";
    "auto.create.topics.enable" = "true", Flag,
    "Create a topic when a client asks for its metadata";
    "delete.topic.enable" = "true", Flag,
    "Whether clients may delete topics";
    "max.request.partition.size.limit" = "2000", Int("N", 1, INT_MAX),
    "The maximum number of partitions in a DescribeTopicPartitions response";
    "message.max.bytes" = "1048588", Int("BYTES", 0, INT_MAX),
    "Largest record batch, header included; topics may set max.message.bytes";
    "log.segment.bytes" = "1073741824", Int("BYTES", SEGMENT_BYTES_MIN as i64, INT_MAX),
    "A log file is closed before it grows beyond this, or beyond 1 GiB; topics may set segment.bytes";
    "log.roll.ms" = "604800000", OfTopics("MS"),
    "A log file is closed once it is this old; topics may set segment.ms";
    "log.retention.ms" = "604800000", OfTopics("MS"),
    "Records older than this are deleted, -1: never; topics may set retention.ms";
    "log.retention.bytes" = "-1", OfTopics("BYTES"),
    "A partition larger than this loses its oldest log file, -1: never; topics may set retention.bytes";
    "log.retention.check.interval.ms" = "300000", Long("MS", 1, MAX),
    "How often to look for records to delete";
    "replica.alter.log.dirs.io.max.bytes.per.second" = "9223372036854775807", Long("BYTES", 1, MAX),
    "How fast partitions are copied that move between log.dirs";
    "log.flush.interval.messages" = "9223372036854775807", OfTopics("N"),
    "Records are synced once this many are not, whatever acks; topics may set flush.messages";
    "log.flush.interval.ms" = "9223372036854775807", OfTopics("MS"),
    "Records are synced after this long at most, whatever acks; topics may set flush.ms";
    "weir.durability" = "acks", OfTopics("LEVEL"),
    "What is answered when: acks (0 and 1: os, all: disk), or for all of them memory, os (survives kill \
     -9) or disk (survives a power cut); topics may set weir.durability";
    "weir.journal.bytes" = "100663296", Long("BYTES", 0, 1 << 32),
    "Space per shard and directory that makes small writes of many partitions durable at once; bounds \
     what a start after a crash reads; 0: every partition syncs alone. The default is reduced so that all \
     journals take at most a tenth of a volume and an eighth of the memory limit";
    "log.cleanup.policy" = "delete", OfTopics("POLICY"),
    "What happens to old records: delete, compact or both; topics may set cleanup.policy";
    "log.cleaner.enable" = "true", Flag,
    "Whether the broker compacts topics, including its internal topics";
    "log.cleaner.backoff.ms" = "15000", Long("MS", 1, MAX),
    "How often to look for logs to compact";
    "log.cleaner.dedupe.buffer.size" = "33554432", Long("BYTES", 4096, 1 << 40),
    "Memory per shard for the keys of the log that is being compacted, 32 bytes each; if they do not fit, \
     it takes more passes. The default is reduced to fit the memory limit";
    "log.cleaner.delete.retention.ms" = "86400000", OfTopics("MS"),
    "How long compaction keeps tombstones; topics may set delete.retention.ms";
    "log.cleaner.max.compaction.lag.ms" = "9223372036854775807", OfTopics("MS"),
    "Replaced records are compacted away after about this long; topics may set max.compaction.lag.ms";
    "log.cleaner.min.cleanable.ratio" = "0.5", OfTopics("RATIO"),
    "A log is compacted once this part of it was not yet; topics may set min.cleanable.dirty.ratio";
    "log.cleaner.min.compaction.lag.ms" = "0", OfTopics("MS"),
    "Younger records are not compacted; topics may set min.compaction.lag.ms";
    "log.message.timestamp.after.max.ms" = "3600000", OfTopics("MS"),
    "Records further ahead of the clock are refused; topics may set message.timestamp.after.max.ms";
    "log.message.timestamp.before.max.ms" = "9223372036854775807", OfTopics("MS"),
    "Records further behind the clock are refused; topics may set message.timestamp.before.max.ms";
    "compression.type" = "producer", OfTopics("CODEC"),
    "Codec that batches are kept in: producer (as sent), uncompressed, gzip, snappy, lz4 or zstd; topics \
     may set compression.type";
    "log.message.timestamp.type" = "CreateTime", OfTopics("TYPE"),
    "CreateTime or LogAppendTime; topics may set message.timestamp.type";
    "min.insync.replicas" = "1", OfTopics("N"),
    "Replicas that must be in sync for acks=all; topics may set min.insync.replicas";
    "unclean.leader.election.enable" = "false", OfTopics("BOOL"),
    "Whether a replica outside the ISR may become leader as a last resort, which can lose records; set on controllers";
    "offsets.topic.num.partitions" = "50", Int("N", 1, 10_000),
    "Partitions of __consumer_offsets when it is made; groups are spread over them";
    "offsets.topic.replication.factor" = "3", Int("N", 1, 32_767),
    "Copies of __consumer_offsets when a member of a cluster has it made: groups wait until there are so many brokers";
    "offsets.retention.minutes" = "10080", Int("MINUTES", 1, INT_MAX),
    "Offsets of a group without members are forgotten after this long";
    "offsets.retention.check.interval.ms" = "600000", Long("MS", 1, MAX),
    "How often to look for offsets to forget";
    "offset.metadata.max.bytes" = "4096", Int("BYTES", 0, INT_MAX),
    "Largest note that a consumer may keep with an offset";
    "group.coordinator.rebalance.protocols" = "classic,consumer,streams", Text("NAME[,...]"),
    "The enabled group protocols; classic and share groups are always enabled";
    "group.initial.rebalance.delay.ms" = "3000", Int("MS", 0, INT_MAX),
    "How long the first rebalance of an empty group waits for more members";
    "group.min.session.timeout.ms" = "6000", Int("MS", 1, INT_MAX),
    "Shortest session that a group member may ask for";
    "group.max.session.timeout.ms" = "1800000", Int("MS", 1, INT_MAX),
    "Longest session that a group member may ask for";
    "group.max.size" = "2147483647", Int("N", 1, INT_MAX),
    "The most members that a group may have";
    "group.consumer.session.timeout.ms" = "45000", Int("MS", 1, INT_MAX),
    "A member of the consumer protocol (KIP-848) that is silent for so long is out of its group";
    "group.consumer.heartbeat.interval.ms" = "5000", Int("MS", 1, INT_MAX),
    "How often members of the consumer protocol are told to come";
    "group.consumer.max.size" = "2147483647", Int("N", 1, INT_MAX),
    "The most members that a group of the consumer protocol may have";
    "group.consumer.assignors" = "uniform,range", Text("NAME[,...]"),
    "Ways to assign that members of the consumer protocol may ask for; the first is used where nobody asks";
    "group.consumer.migration.policy" = "bidirectional", Text("POLICY"),
    "Whether groups with members may change between the protocols: bidirectional, upgrade (to consumer), \
     downgrade (to classic) or disabled";
    "group.share.session.timeout.ms" = "45000", Int("MS", 1, INT_MAX),
    "A member of a share group (KIP-932) that is silent for so long is out of it; groups may set share.session.timeout.ms";
    "group.share.heartbeat.interval.ms" = "5000", Int("MS", 1, INT_MAX),
    "How often members of a share group are told to come; groups may set share.heartbeat.interval.ms";
    "group.share.max.size" = "200", Int("N", 1, 1000),
    "The most members that a share group may have";
    "group.share.delivery.count.limit" = "5", Int("N", 2, INT_MAX),
    "How often a record is given to a member of a share group before it is given up; groups may set \
     share.delivery.count.limit";
    "group.share.record.lock.duration.ms" = "30000", Int("MS", 1000, INT_MAX),
    "How long a member of a share group has for records before others get them; groups may set \
     share.record.lock.duration.ms";
    "group.share.partition.max.record.locks" = "2000", Int("N", 100, INT_MAX),
    "Records of a partition that a share group may have in work at a time, from the first that is not done on; groups \
     may set share.partition.max.record.locks";
    "group.share.max.share.sessions" = "2000", Int("N", 1, 1_000_000),
    "Members of share groups that may fetch at a time, over all shards";
    "group.streams.session.timeout.ms" = "45000", Int("MS", 1, INT_MAX),
    "A member of a streams group (KIP-1071) that is silent for so long is out of it; groups may set \
     streams.session.timeout.ms";
    "group.streams.heartbeat.interval.ms" = "5000", Int("MS", 1, INT_MAX),
    "How often members of a streams group are told to come; groups may set streams.heartbeat.interval.ms";
    "group.streams.max.size" = "2147483647", Int("N", 1, INT_MAX),
    "The most members that a streams group may have";
    "group.streams.initial.rebalance.delay.ms" = "3000", Int("MS", 0, INT_MAX),
    "How long the first member of a streams group waits for others before it gets tasks; groups may set \
     streams.initial.rebalance.delay.ms";
    "group.streams.num.standby.replicas" = "0", Int("N", 0, 100),
    "Standbys of each task with state in a streams group; groups may set streams.num.standby.replicas";
    "group.streams.num.warmup.replicas" = "2", Int("N", 0, 1000),
    "Tasks of a streams group that may be on their way to another member at a time, with a copy of their state going \
     ahead; groups may set streams.num.warmup.replicas";
    "group.streams.acceptable.recovery.lag" = "10000", Long("RECORDS", 0, MAX),
    "A copy of a task's state that lacks no more records may take over; groups may set streams.acceptable.recovery.lag";
    "group.streams.task.offset.interval.ms" = "60000", Int("MS", 1, INT_MAX),
    "How often members of a streams group tell how far their copies are; groups may set \
     streams.task.offset.interval.ms";
    "errors.deadletterqueue.topic.name.prefix" = "dlq.", Text("PREFIX"),
    "Names of dead letter queues of share groups (KIP-1191) begin so; groups have one with \
     errors.deadletterqueue.topic.name";
    "errors.deadletterqueue.auto.create.topics.enable" = "false", Flag,
    "Create the topic of a dead letter queue when its first record comes";
    "share.coordinator.state.topic.num.partitions" = "50", Int("N", 1, 10_000),
    "Partitions of __share_group_state when it is made; what share groups have done is spread over them";
    "share.coordinator.state.topic.replication.factor" = "3", Int("N", 1, 32_767),
    "As offsets.topic.replication.factor, of __share_group_state";
    "share.coordinator.state.topic.min.isr" = "2", Int("N", 1, 32_767),
    "min.insync.replicas of __share_group_state when a member of a cluster has it made";
    "share.coordinator.state.topic.prune.interval.ms" = "300000", Int("MS", 1, INT_MAX),
    "Where __share_group_state is not compacted, as in a cluster, what is not needed of it is deleted so often";
    "weir.groups.per.partition.max" = "10000", Int("N", 1, INT_MAX),
    "The most groups in one partition of __consumer_offsets; further ones are refused";
    "transaction.state.log.num.partitions" = "50", Int("N", 1, 10_000),
    "Partitions of __transaction_state when it is made; transactional ids are spread over them";
    "transaction.state.log.replication.factor" = "3", Int("N", 1, 32_767),
    "As offsets.topic.replication.factor, of __transaction_state";
    "transaction.state.log.min.isr" = "2", Int("N", 1, 32_767),
    "min.insync.replicas of __transaction_state when a member of a cluster has it made";
    "transaction.max.timeout.ms" = "900000", Int("MS", 1, INT_MAX),
    "Longest transaction timeout that a producer may ask for";
    "transactional.id.expiration.ms" = "604800000", Int("MS", 1, MAX),
    "A transactional id that was not used for this long is forgotten";
    "weir.transactional.ids.per.partition.max" = "10000", Int("N", 1, INT_MAX),
    "The most transactional ids in one partition of __transaction_state; further ones are refused";
    "producer.id.expiration.ms" = "86400000", Int("MS", 1, MAX),
    "The last batches of a producer that has not written for this long are forgotten";
    "max.incremental.fetch.session.cache.slots" = "1000", Int("N", 0, 1_000_000),
    "Fetch sessions kept, over all shards; the oldest unused one makes room";
    "fetch.max.bytes" = "57671680", Int("BYTES", 1024, INT_MAX),
    "The maximum size of a fetch response; a larger first batch is still returned";
    "weir.fetch.linger.ms" = "1", Int("MS", 0, 100),
    "A consumer that keeps up with busy partitions is answered once in so long, with all that came: less CPU, and \
     records reach it at most so much later; 0: each batch at once";
    "socket.request.max.bytes" = "104857600", Int("BYTES", 1024, INT_MAX),
    "A connection that announces a larger request is closed. The default is reduced to an eighth of \
     the memory limit";
    "max.connections" = "2147483647", Int("N", 1, INT_MAX),
    "Connections at a time, over all shards, and never more than half of the limit of open files; others \
     wait until one is closed";
    "max.connections.per.ip" = "2147483647", Int("N", 0, INT_MAX),
    "Connections at a time from one address; more are closed at once";
    "max.connections.per.ip.overrides" = "", Text("HOST:N[,...]"),
    "Connection limits that replace max.connections.per.ip for individual addresses";
    "max.connection.creation.rate" = "2147483647", Int("N", 1, INT_MAX),
    "New connections a second, over all shards; those of one second may come at once, others wait";
    "connections.max.idle.ms" = "600000", Long("MS", i64::MIN, MAX),
    "A connection on which nothing comes for this long, and nothing is being answered, is closed; -1: never";
    "queued.max.request.bytes" = "134217728", Long("BYTES", 1 << 20, 1 << 40),
    "Requests being worked off at a time, over all shards; as much again for those of more than 1 MiB \
     while they are received, and for fetches that wait for records. Others wait in their connections, \
     and a fetch half a second at most. The default is reduced to 1/16 of the memory limit";
    "weir.queued.max.answer.bytes" = "134217728", Long("BYTES", 1 << 20, 1 << 40),
    "Answers to fetches that clients have not taken yet, over all shards; as it is used up, fetches are \
     answered with less at a time. As much again for all other answers: beyond it large ones wait, and \
     connections that do not read theirs are closed. The default is reduced to 1/16 of the memory limit";
    "weir.clamp.replication.factor" = "false", Flag,
    "A topic asked for with more replicas than there are brokers gets as many as there are, instead of \
     being refused: for programs written for a larger cluster";
    "weir.record.validation" = "uncompressed", OfTopics("BATCHES"),
    "Which batches are looked at record by record before they are stored: uncompressed (and what must be \
     decompressed anyway: compacted topics, another compression.type), or all, which costs the \
     decompression; topics may set weir.record.validation";
    "process.roles" = "", Text("ROLE[,ROLE]"),
    "broker: a member of a cluster; controller: one of those that decide for it; both: broker,controller; empty: a node \
     of its own";
    "weir.standalone" = "false", Flag,
    "Run as a standalone broker with one replica of each partition, even if other settings describe a cluster";
    "controller.quorum.voters" = "", Text("ID@HOST:PORT[,...]"),
    "The controllers of the cluster, by their node.id; or controller.quorum.bootstrap.servers, and they find out";
    "controller.quorum.bootstrap.servers" = "", Text("HOST:PORT[,...]"),
    "Where the controllers of the cluster are; a new cluster begins once all of them are there";
    "controller.listener.names" = "CONTROLLER", Text("NAME"),
    "Which of listeners is for controllers, if this is one";
    "controller.quorum.election.timeout.ms" = "1000", Int("MS", 10, INT_MAX),
    "An election of controllers without end by then begins anew";
    "controller.quorum.fetch.timeout.ms" = "2000", Int("MS", 20, INT_MAX),
    "An active controller that is silent for so long is replaced";
    "controller.quorum.auto.join.enable" = "false", Flag,
    "Whether a controller that comes to a cluster gets a vote by itself; or weir cluster add-controller gives it one";
    "broker.session.timeout.ms" = "9000", Int("MS", 10, INT_MAX),
    "A broker that is silent for so long leads nothing any more; the same on controllers and brokers";
    "default.replication.factor" = "1", Int("N", 1, i16::MAX as i64),
    "Copies of a topic that is created without saying how many; set on controllers, or on a broker for topics \
     that it has made because a client uses them";
    "auto.leader.rebalance.enable" = "true", Flag,
    "Whether leadership goes back to the first replicas by itself; set on controllers";
    "leader.imbalance.check.interval.seconds" = "300", Long("S", 1, 1 << 40),
    "How often it does";
    "metadata.log.dir" = "", Text("DIR"),
    "Where a controller keeps its log; empty: the one of log.dirs that has it, or else the first";
    "metadata.log.max.record.bytes.between.snapshots" = "20971520", Long("BYTES", 4096, 1 << 40),
    "A controller's log that has grown by so much is written anew, shorter";
    "inter.broker.listener.name" = "", Text("NAME"),
    "The listener by which the brokers of the cluster reach each other, the same name on all of them; empty: the \
     first of listeners";
    "security.inter.broker.protocol" = "PLAINTEXT", Text("PROTOCOL"),
    "Or the first listener that speaks this, if it is set";
    "broker.rack" = "", Text("RACK"),
    "Where this broker stands, so that the copies of a partition are spread over racks";
    "replica.selector.class" = "", Text("CLASS"),
    "RackAwareReplicaSelector, or Kafka's full name of it: consumers that say where they are (client.rack) are sent \
     to a replica there (KIP-392); empty: they read from leaders";
    "broker.heartbeat.interval.ms" = "2000", Int("MS", 1, INT_MAX),
    "How often the controller is told that this broker lives";
    "replica.lag.time.max.ms" = "30000", Long("MS", 1, MAX),
    "A follower that has not had all for so long is not in sync any more";
    "replica.fetch.max.bytes" = "1048576", Int("BYTES", 0, INT_MAX),
    "The number of bytes that a follower fetches per partition; a larger first batch is still returned";
    "replica.fetch.response.max.bytes" = "10485760", Int("BYTES", 0, INT_MAX),
    "The number of bytes that a follower fetches per request; a larger first batch is still returned";
    "replica.fetch.min.bytes" = "1", Int("BYTES", 0, INT_MAX),
    "The number of bytes for which a follower's fetch waits";
    "replica.fetch.wait.max.ms" = "500", Int("MS", 1, 2500),
    "The longest wait of a follower's fetch; unless this is set, an idle follower waits up to 2500 ms";
    "controlled.shutdown.enable" = "true", Flag,
    "Whether the broker moves leadership to other replicas before it stops";
    "weir.replica.mode" = "member", Text("member|shadow"),
    "shadow: this broker stays fenced; it copies the partitions that it is given, and is never in sync or elected";
    "weir.replica.slow.ms" = "2000", Int("MS", 0, INT_MAX),
    "A follower or leader that holds up acks=all for so long, while enough others keep up, is not in sync for a while; 0: never";
    "replica.high.watermark.checkpoint.interval.ms" = "5000", Long("MS", 1, MAX),
    "How often it is noted which records are committed, so that they can be read at once after a start";
    "weir.shadow.of" = "", Text("HOST:PORT[,...]"),
    "Copy all topics of this cluster, as they are, and take no writes: a live backup, or the first step of a move; \
     empty: an ordinary broker";
    "weir.shadow.command.config" = "", Text("FILE"),
    "Kafka's client properties for that cluster (TLS, SASL)";
    "weir.shadow.controllers" = "", Text("HOST:PORT[,...]"),
    "Controllers of the source cluster, from whose metadata log the shadow copies SCRAM users";
    "weir.shadow.controller.command.config" = "", Text("FILE"),
    "Client properties for those controllers; the default is weir.shadow.command.config";
    "weir.shards" / "shards" = "0", Int("N", 0, 256),
    "Number of threads that serve requests. 0 means one per CPU, but no more than the container's CPU \
     quota and no more than one per 64 MiB of the memory limit";
    "weir.io" = "auto", Text("auto|uring|epoll"),
    "I/O back end. auto uses io_uring and falls back to epoll where io_uring is denied; durability is \
     the same on both";
    "weir.pin.threads" = "auto", Text("auto|true|false"),
    "Whether each shard is pinned to one CPU. auto pins only if there is one shard per allowed CPU, no \
     lower CPU quota, and, in a container, a cpuset of its own";
    "weir.shards.as.brokers" = "false", Flag,
    "Tell clients of each shard as a broker of its own, at the listener's port plus the shard's number: they \
     ask the core that has the partition, and nothing crosses between cores. These ports must be free, and \
     open to clients";
    "weir.tail.cache.bytes" = "67108864", Long("BYTES", 1 << 20, 1 << 40),
    "Memory per shard that holds the newest records, allocated at startup. All shards together take at \
     most a quarter of the memory limit by default, and at most half if this is set";
    "weir.tail.shared" = "auto", Text("auto|none|DIR"),
    "Where that memory outlives the process, so that acks=1 waits for no disk and is safe from kill -9: a \
     directory of a tmpfs; auto: /dev/shm, but not in a container, whose memory may end with it; none: acks=1 \
     waits for the disk's write";
    "weir.direct.io" = "true", Flag,
    "Write past the page cache (O_DIRECT) where the file system can";
}

impl Setting {
    /// The setting of this name.
    pub(crate) fn find(name: &str) -> Option<&'static Self> {
        SETTINGS.iter().find(|setting| setting.name == name)
    }

    /// The topic setting that comes from this one.
    pub(crate) fn of_topics(&self) -> Option<&'static TopicSetting> {
        TOPIC_SETTINGS.iter().find(|topic| topic.from_broker == Some(self.name))
    }

    /// A value as it is kept and told.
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
    fn what_topics_take_over_has_its_topic_setting() {
        for setting in SETTINGS {
            let is_of_topics = matches!(setting.kind, OfTopics(_));
            assert!(!is_of_topics || setting.of_topics().is_some(), "{}", setting.name);
            assert_eq!(setting.read(setting.default).as_deref(), Ok(setting.default));
        }
    }
}
