# Runs loadgen on three agents. docs/loadgen/usage.md has the steps.
# The number of agents stands in `completions`, in `parallelism` and in the coordinator's AGENTS.
apiVersion: v1
kind: Service
metadata:
  name: loadgen-agents
spec:
  clusterIP: None
  selector: {app.kubernetes.io/name: loadgen, app.kubernetes.io/component: agent}
  ports:
    - {name: control, port: 9400}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: loadgen-agent
spec:
  completionMode: Indexed
  completions: 3
  parallelism: 3
  # Agents serve until they are stopped, so this ends a forgotten job.
  activeDeadlineSeconds: 14400
  template:
    metadata:
      labels: {app.kubernetes.io/name: loadgen, app.kubernetes.io/component: agent}
    spec:
      subdomain: loadgen-agents
      restartPolicy: Never
      automountServiceAccountToken: false
      securityContext: {runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: loadgen, app.kubernetes.io/component: agent}
      containers:
        - name: agent
          image: loadgen:0.5.0
          securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
          command: [loadgen, agent, --listen, "0.0.0.0:9400", --secret, /secret/secret]
          resources:
            requests: {cpu: "2", memory: 1Gi}
          volumeMounts:
            - {name: secret, mountPath: /secret, readOnly: true}
      volumes:
        - {name: secret, secret: {secretName: loadgen}}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: loadgen
spec:
  backoffLimit: 0
  template:
    metadata:
      labels: {app.kubernetes.io/name: loadgen, app.kubernetes.io/component: coordinator}
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      securityContext: {runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
      containers:
        - name: coordinator
          image: loadgen:0.5.0
          securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
          env:
            - {name: AGENTS, value: "3"}
            - {name: LOADGEN_BOOTSTRAP_SERVER, value: "weir:9092"}
            - {name: LOADGEN_AGENTS_SECRET, value: /secret/secret}
          command:
            - sh
            - -ec
            - |
              agents=
              for index in `seq 0 $((AGENTS - 1))`; do
                host=loadgen-agent-$index.loadgen-agents
                until nc -z "$host" 9400 2>/dev/null; do sleep 1; done
                agents=$agents,$host:9400
              done
              exec loadgen --agents "${agents#,}" --output /tmp/result "$@"
            - loadgen
          args: [--rate, "100000", --partitions, "12"]
          volumeMounts:
            - {name: secret, mountPath: /secret, readOnly: true}
      volumes:
        - {name: secret, secret: {secretName: loadgen}}
