# Scales the workers of the `renderings` queue from 0 to 50, with one worker per 10 messages that are ready, leased or
# due within three minutes. See docs/guides/autoscaling.md.
#
# The TriggerAuthentication must come first, because KEDA 2.20 ignores one that is created after the ScaledObject.
# The Helm chart creates its Secret. Copy it if the workers run in another Kubernetes namespace, and add the user:
#   dwell user add keda --no-password --view renderings
apiVersion: keda.sh/v1alpha1
kind: TriggerAuthentication
metadata:
  name: dwell
spec:
  secretTargetRef:
    - { parameter: caCert, name: dwell-client-keda, key: ca.crt }
    - { parameter: tlsClientCert, name: dwell-client-keda, key: tls.crt }
    - { parameter: tlsClientKey, name: dwell-client-keda, key: tls.key }
---
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  name: renderers
spec:
  scaleTargetRef:
    name: renderers
  minReplicaCount: 0
  maxReplicaCount: 50
  # The polling interval, and the idle time before scaling to zero, in seconds.
  pollingInterval: 15
  cooldownPeriod: 120
  triggers:
    # `external-push` starts the first worker within a second, whereas `external` waits for the next poll.
    - type: external-push
      metadata:
        # Dwell's client Service (NAME.NAMESPACE), which routes to ready nodes.
        scalerAddress: dwell.dwell.svc.cluster.local:7600
        queue: renderings
        # The Dwell namespace of the queue. This is not a Kubernetes namespace.
        namespace: default
        messagesPerReplica: "10"
        # Set this to a worker's startup time, including node provisioning, plus pollingInterval.
        leadTime: 3m
        activationMessages: "0"
        countLeased: "true"
        # Without TLS, remove enableTLS, authenticationRef and the TriggerAuthentication.
        enableTLS: "true"
      authenticationRef:
        name: dwell
