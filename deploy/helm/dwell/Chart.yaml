apiVersion: v2
name: dwell
description: A replicated message broker for delayed, scheduled and recallable messages
type: application
version: 0.4.0
# The default image tag.
appVersion: "0.4.0"
# The rendered chart is validated against the schemas of this version and of newer ones.
kubeVersion: ">=1.27.0-0"
