# Three durable lock nodes. Run `redlock nodes wait` before each rollout: see docs/nodes.md#kubernetes.
apiVersion: v1
kind: Service
metadata: { name: lock }
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app: lock }
  ports: [{ port: 6379 }]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: { name: lock }
spec:
  maxUnavailable: 1
  selector: { matchLabels: { app: lock } }
---
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: lock }
spec:
  serviceName: lock
  replicas: 3
  podManagementPolicy: Parallel
  selector: { matchLabels: { app: lock } }
  template:
    metadata: { labels: { app: lock } }
    spec:
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector: { matchLabels: { app: lock } }
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector: { matchLabels: { app: lock } }
      containers:
        - name: redis
          image: redis:7-alpine
          args: [redis-server, --dir, /data, --save, "", --appendonly, "yes", --appendfsync, always, --maxmemory-policy, noeviction, --protected-mode, "no"]
          ports: [{ containerPort: 6379 }]
          lifecycle: { preStop: { exec: { command: [redis-cli, shutdown, save] } } }
          # Paces a rollout: 30 s of DNS caching, 28 s of quarantine, and 12 s to restore keys.
          readinessProbe: { exec: { command: [redis-cli, -e, PING] }, initialDelaySeconds: 70 }
          volumeMounts: [{ name: data, mountPath: /data }]
  volumeClaimTemplates:
    - metadata: { name: data }
      spec: { accessModes: [ReadWriteOnce], resources: { requests: { storage: 1Gi } } }
