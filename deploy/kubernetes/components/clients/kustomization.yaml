# Enables client TLS and users (docs/security.md). Create this Secret first:
#   kubectl create secret generic shard-cache-clients --from-file tls.crt --from-file tls.key --from-file users.yaml
# The kubelet's probes also use TLS, because they do not come from the pod's loopback address. The kubelet does not
# verify the certificate. Prometheus needs the token of a user.
# For Redis Sentinel and cluster clients, the certificate must also name *.shard-cache-nodes.NAMESPACE.svc.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  # Gateways and service meshes choose the protocol by appProtocol.
  - patch: |-
      apiVersion: v1
      kind: Service
      metadata:
        name: shard-cache
      spec:
        ports:
          - port: 8080
            appProtocol: https
          - port: 8081
            appProtocol: https
  - patch: |-
      apiVersion: apps/v1
      kind: StatefulSet
      metadata:
        name: shard-cache
      spec:
        template:
          spec:
            containers:
              - name: node
                env:
                  - name: POD_NAME
                    valueFrom:
                      fieldRef:
                        fieldPath: metadata.name
                  - name: POD_NAMESPACE
                    valueFrom:
                      fieldRef:
                        fieldPath: metadata.namespace
                  # A certificate cannot name the changing IP address of a pod.
                  - name: SHARD_CACHE__SERVER__RESP__ANNOUNCE
                    value: $(POD_NAME).shard-cache-nodes.$(POD_NAMESPACE).svc
                    valueFrom: null
                  - name: SHARD_CACHE__SECURITY__CERTIFICATE_FILE
                    value: /run/secrets/shard-cache-clients/tls.crt
                  - name: SHARD_CACHE__SECURITY__KEY_FILE
                    value: /run/secrets/shard-cache-clients/tls.key
                  - name: SHARD_CACHE__SECURITY__USERS_FILE
                    value: /run/secrets/shard-cache-clients/users.yaml
                startupProbe:
                  httpGet:
                    scheme: HTTPS
                livenessProbe:
                  httpGet:
                    scheme: HTTPS
                readinessProbe:
                  httpGet:
                    scheme: HTTPS
                volumeMounts:
                  - name: clients
                    mountPath: /run/secrets/shard-cache-clients
                    readOnly: true
            volumes:
              - name: clients
                secret:
                  secretName: shard-cache-clients
