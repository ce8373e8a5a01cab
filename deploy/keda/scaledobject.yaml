# Workers of the queue `renderings`: from none to 50, one for every 10 messages that are ready, that a worker has, or that
# become due within the next three minutes. See docs/keda.md.
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  name: renderers
spec:
  scaleTargetRef:
    name: renderers
  minReplicaCount: 0
  maxReplicaCount: 50
  # How often KEDA asks, and how long nothing must be to do before the last worker goes, in seconds.
  pollingInterval: 15
  cooldownPeriod: 120
  triggers:
    # `external-push` in place of `external` has the first worker started within a second, and not at the next question.
    - type: external-push
      metadata:
        # The service for clients, in the form NAME.NAMESPACE: it leads to nodes that are ready.
        scalerAddress: dwell.dwell.svc.cluster.local:7600
        queue: renderings
        # Dwell's namespace that the queue is in, not Kubernetes'.
        namespace: default
        messagesPerReplica: "10"
        # As long as a worker takes to start, with its machine, and pollingInterval.
        leadTime: 3m
        activationMessages: "0"
        countLeased: "true"
        # With TLS, as the TriggerAuthentication below.
        # enableTLS: "true"
      # authenticationRef:
      #   name: dwell
# With TLS and users: a secret of the type kubernetes.io/tls, whose certificate has the common name `keda`, for
#   dwell user add keda --no-password --read 'renderings'
# ---
# apiVersion: keda.sh/v1alpha1
# kind: TriggerAuthentication
# metadata:
#   name: dwell
# spec:
#   secretTargetRef:
#     - { parameter: caCert, name: keda-certificate, key: ca.crt }
#     - { parameter: tlsClientCert, name: keda-certificate, key: tls.crt }
#     - { parameter: tlsClientKey, name: keda-certificate, key: tls.key }
