include ../../tools/common.mk

# The built-in cluster and image builds need root. README.md describes the variables.
test: setup-kube-test $(if $(KUBE_CONTEXT),,setup-kube-cluster setup-keda setup-postgres) ## run the chart on Kubernetes under load: KUBE_CONTEXT (a temporary cluster), DWELL, BEFORE, ARGS
	$(SUDO) env PATH="$$PATH" TOOLS_DIR=$(TOOLS_DIR) KUBECONFIG="$${KUBECONFIG:-$$HOME/.kube/config}" \
		KUBE_CONTEXT='$(KUBE_CONTEXT)' KUBE_LOAD='$(KUBE_LOAD)' CLUSTER_DIR=$(abspath $(CLUSTER_DIR)) \
		DWELL=$(abspath $(DWELL)) BEFORE=$(abspath $(BEFORE)) $(TOOLS_DIR)/kube-test/bin/python -B -m pytest $(ARGS)
