# The values of the chart. values.schema.json refuses any other name.

# The number of brokers: 1, or at least 3. A release of 1 cannot grow.
replicas: 3
# The number of brokers, from ordinal 0, that are also KRaft controllers: auto, 3, 5 or 7.
# auto means 3, or 1 for a single broker. The number cannot change after the installation.
controllers: auto
# Set this for the one upgrade that lowers replicas, after you have drained the removed brokers.
brokersAreDrained: false
# The changes that you accept although they can weaken security or interrupt clients. A refused upgrade
# prints the entries, as VALUE@REVISION. An entry applies only to that revision of the release.
confirmChanges: []
# Whether an upgrade inspects the pods and accounts, and tries the new values in a pod. Helm's user needs permissions
# for that. auto means true.
checkPods: true

image:
  # Weir has no published image. Push yours to a registry that the cluster can reach.
  repository: weir
  # The default is the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  # The names of Secrets with registry credentials.
  pullSecrets: []

# Broker settings, such as `num.partitions: 6`. They are part of the pod template, so the chart
# refuses secrets here, and also the settings that it manages itself.
settings: {}
# Broker settings whose values are in Secrets, such as
# `weir.http.proxy: {name: proxy, key: url}`. A pod reads them when it starts.
secretSettings: {}
# The names of Secrets to mount at /etc/weir/secrets/NAME, for settings that name a file.
secretMounts: []
# Further variables of the broker, in the form of a container's env, such as HTTPS_PROXY.
env: []

# A listener for clients outside Kubernetes, with one Service for each broker. It needs TLS and
# authentication, and the certificate must name the advertised hosts.
external:
  enabled: false
  # LoadBalancer or NodePort.
  type: LoadBalancer
  # Broker N advertises POD.DOMAIN, such as weir-0.kafka.example.com. Each Service gets ExternalDNS's
  # annotation for that name. With NodePort and no domain, a broker advertises its node's address.
  domain: ""
  # The port of each load balancer.
  port: 9095
  # With NodePort, broker N uses this port plus N.
  firstNodePort: 31090
  annotations: {}
  # The networks that a load balancer admits, such as 192.0.2.0/24. The default is all.
  sourceRanges: []
  # Allows the listener without TLS or authentication, for a network that you trust.
  allowInsecure: false

# Sets each broker's broker.rack to a label of its Kubernetes node, and spreads the pods over the
# values of that label. It needs a service account.
rack:
  enabled: false
  topologyKey: topology.kubernetes.io/zone
  # Whether the chart lets the service account get nodes. Otherwise, grant that yourself.
  createClusterRole: true

tls:
  # A Secret with tls.crt, tls.key and ca.crt in PEM format. It enables TLS on every listener.
  existingSecret: ""

sasl:
  # A Secret with node-password and admin-password. It enables SCRAM-SHA-512 on every listener,
  # and ACLs.
  existingSecret: ""
  # Users that authenticate with PLAIN, for clients without a working SCRAM. This requires TLS.
  # The Secret holds the password of each as NAME-password.
  plainUsers: []
  # Users that bypass ACLs, in addition to node and admin.
  superUsers: []

# Tiered storage. Name the store in settings, as `weir.remote.storage.url: s3://BUCKET/PREFIX`.
objectStore:
  # A Secret with access-key-id and secret-access-key. Leave it empty to use the service account's role.
  existingSecret: ""
  # A Secret with ca.crt, if a private CA has signed the store's certificate.
  caSecret: ""

serviceAccount:
  # Whether the chart creates the account. Its annotations can name a role, as on EKS.
  create: false
  # The default is the name of the StatefulSet if the chart creates it, and otherwise the namespace's default.
  name: ""
  annotations: {}

# Each broker has one volume. To change these values, follow "Resize the volumes" in the manual.
persistence:
  size: 20Gi
  # The default is the cluster's default StorageClass.
  storageClass: ""

# The broker sizes its caches from the memory limit, which includes the shared-memory tail cache.
# It runs one shard per CPU of a CPU limit, and at most 4 shards without one.
resources:
  requests:
    cpu: 500m
    memory: 1Gi
  limits:
    memory: 1Gi

antiAffinity:
  # With required, each pod needs its own topology domain. With preferred, pods may share one,
  # and the loss of that domain can then stop the cluster.
  mode: required
  topologyKey: kubernetes.io/hostname
nodeSelector: {}
tolerations: []
priorityClassName: ""

# RollingUpdate replaces the next pod when the previous one has been ready for minReadySeconds.
# With OnDelete, a pod changes only when you delete it.
updateStrategy: RollingUpdate
minReadySeconds: 30
# A controlled shutdown takes up to 30 s, and the broker then closes its logs.
terminationGracePeriodSeconds: 45

# Set the three ids to null on a platform that assigns them, such as OpenShift.
podSecurityContext:
  runAsUser: 1000
  runAsGroup: 1000
  fsGroup: 1000
  # The usual default profiles deny io_uring, so the broker uses epoll. To use io_uring, name a
  # profile that allows it, with `type: Localhost` and `localhostProfile: PATH`.
  seccompProfile:
    type: RuntimeDefault

podLabels: {}
podAnnotations: {}

# The name of the StatefulSet and of the client Service. The default is RELEASE-weir, or the
# release's name if that contains "weir".
fullnameOverride: ""
clusterDomain: cluster.local

# A pod that runs `weir cluster balance --watch`. It fills new brokers, drains cordoned ones, and
# replaces the replicas of a broker that has been fenced for replaceAfter.
balancer:
  enabled: false
  replaceAfter: 30m
  # Bytes per second, such as 100MB. The default is 50MB above the traffic of the moving partitions.
  throttle: ""

# A NetworkPolicy that admits only the nodes to ports 9093 and 9094, where a peer can act as a node.
# Policies add up, so set the peers here if a policy of your own restricts port 9092 or 9404.
networkPolicy:
  enabled: true
  # The peers that reach the client port 9092, in the form of a rule's `from`. The default is all.
  clientPeers: []
  # The same for port 9404, which has the metrics.
  metricsPeers: []
  # Further ingress rules, such as for the ports of a sidecar.
  extraIngress: []

metrics:
  # The metrics name topics, groups and users. With SASL, and hence ACLs, other pods can scrape
  # them only if this value or podMonitor.enabled is true.
  exposeNames: false

# These two objects need the Prometheus Operator. Its selectors may require labels.
podMonitor:
  enabled: false
  labels: {}
prometheusRule:
  # The rules cover every Weir cluster of a Prometheus, so enable them in only one release.
  enabled: false
  labels: {}
  # The address of the top of Weir's repository, which turns each runbook_url into a link.
  runbookBaseUrl: ""
