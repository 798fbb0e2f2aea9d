#!/usr/bin/env python3
"""Tests deploy/kubernetes and the commands of the manual on a Kubernetes cluster of one machine.

    kubernetes.py

Applies the overlay `local`, scales and restarts it, and adds the components. The keys must survive each step. The overlays
for production need six machines, so the API server only validates them.

Needs the image of `make docker`, root, a Docker engine on this machine, mmdebstrap and micromamba. Exit codes: 0 passed,
1 failed, 77 skipped because one of them is missing. Prints one line per check, then "N passed, M failed".
"""

import functools
import json
import re
import sys

sys.dont_write_bytecode = True

from kubernetes_cluster import cluster, load_image, write  # noqa: E402
from machines import ROOT, SKIPPED, Checks, Machine, absent, documented  # noqa: E402

KEYS, PODS = 200, 3
ROLLED_OUT = "kubectl rollout status statefulset shard-cache"
IN_POD = "kubectl exec shard-cache-0 -- /shard-cache"
SERVICE = "http://$(kubectl get service shard-cache -o jsonpath={.spec.clusterIP}):8081"
# A Service routes to a new pod shortly after the pod is ready. `request` therefore retries connection errors and the status
# 503. Any other status is final, so that a miss fails the check.
REQUEST = f"""url={SERVICE}/v1/keys
request() {{
    for try in $(seq 30); do
        status=$(curl -s --max-time 10 --output body --write-out '%{{http_code}}' "$@") || status=000
        case $status in 2*) return ;; 000 | 503) sleep 1 ;; *) break ;; esac
    done
    echo "$*: status $status"; exit 1
}}
"""
WRITE_KEYS = f'{REQUEST}for n in $(seq {KEYS}); do request -X PUT --data "value$n" "$url/key$n"; done'
READ_KEYS = f'{REQUEST}for n in $(seq {KEYS}); do request "$url/key$n"; [ "$(cat body)" = "value$n" ]; done'


def create_overlay(on: Machine, *components: str) -> None:
    """Creates the overlay `own`, which adds components to `local`."""
    write(on, "own/kustomization.yaml", json.dumps({
        "resources": ["../deploy/kubernetes/overlays/local"],
        "components": [f"../deploy/kubernetes/components/{name}" for name in components]}))


def create_volumes(on: Machine) -> None:
    this_machine = {"key": "kubernetes.io/hostname", "operator": "Exists"}
    for number in range(PODS):
        path = f"/var/lib/kubelet/volume{number}"
        write(on, "volume.json", json.dumps({
            "apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": f"volume{number}"},
            "spec": {"capacity": {"storage": "24Gi"}, "accessModes": ["ReadWriteOnce"], "local": {"path": path},
                     "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [this_machine]}]}}}}))
        on.prepare(f"mkdir {path} && kubectl apply -f volume.json")


def check_installation(checks: Checks, on: Machine) -> None:
    check = functools.partial(checks, on)
    apply, forward, request = documented("deploy.md", "Kubernetes")
    for overlay in ("production", "persistent"):
        check(f"the API server accepts the overlay {overlay}",
              f"kubectl apply --dry-run=server -k deploy/kubernetes/overlays/{overlay}")
    check("the overlay local rolls out", apply)
    check("the cluster is healthy", f"{IN_POD} cluster health --wait 1m")
    on.start("forward", f"echo $$ > forward.pid; exec {forward}")
    on.until("grep 8081 forward.log")
    check("a forwarded port serves requests", f"{request}{IN_POD} get user:123", "Ada Lovelace")
    on.prepare("kill $(cat forward.pid)")
    describe = documented("runbooks.md", "RestartLoop")[1].replace("POD", "shard-cache-0")
    check("the runbook describes a pod", describe, r"Restart Count: +0")
    check("the Service accepts writes", WRITE_KEYS)


def check_changes(checks: Checks, on: Machine) -> None:
    for pods in (PODS + 2, PODS):
        on.prepare(f"kubectl scale statefulset shard-cache --replicas={pods}")
        on.until(f"[ $(kubectl get pods -o name | wc -l) = {pods} ]")
        checks(on, f"scaling to {pods} pods keeps the keys",
               f"{ROLLED_OUT}; {READ_KEYS}; {IN_POD} cluster status", f" {pods} up")
    checks(on, "a rolling restart keeps the keys",
           f"kubectl rollout restart statefulset shard-cache; {ROLLED_OUT}; {READ_KEYS}")


def check_persistence(checks: Checks, on: Machine) -> None:
    create_volumes(on)
    create_overlay(on, "persistence")
    [add] = documented("persistence.md", "Add volumes in Kubernetes")
    add = add.replace("deploy/kubernetes/overlays/persistent", "own")
    have_logs = f"for n in $(seq 0 {PODS - 1}); do ls /var/lib/kubelet/volume$n/node/*.wal; done"
    checks(on, "adding volumes keeps the keys", f"{add}{ROLLED_OUT}; {have_logs}; {READ_KEYS}")
    for how, option in (("gracefully", ""), ("at once", "--now")):
        on.prepare(f"kubectl delete pods --all {option}")
        on.until(f"[ $(kubectl get pods -o name | wc -l) = {PODS} ] && kubectl wait --for=condition=Ready pods --all")
        checks(on, f"the keys survive if all pods are deleted {how}", READ_KEYS)


def check_security(checks: Checks, on: Machine) -> None:
    """Starts a new cluster with a secret, TLS and users."""
    on.prepare("kubectl delete -k own --cascade=foreground")
    on.copy(ROOT / "shard-cache")
    components = ROOT / "deploy" / "kubernetes" / "components"
    comments = "".join((components / name / "kustomization.yaml").read_text() for name in ("secret", "clients"))
    checks(on, "the manual and the components create the Secrets", "\n".join([
        "PATH=$PATH:/root",
        *documented("security.md", "A certificate for clients"),
        "shard-cache user new operator --right admin --users users.yaml > operator.token",
        *re.findall(r"^#   (.*)$", comments, re.MULTILINE)]))
    create_overlay(on, "secret", "clients")
    checks(on, "the components secret and clients roll out", f"kubectl apply -k own; {ROLLED_OUT}")
    on.start("forward", "kubectl port-forward pod/shard-cache-0 8080 8081")
    on.until("grep 8081 forward.log")
    [credentials] = documented("runbooks.md", "Before you start")
    checks(on, "the runbook's credentials work",
           f"cp tls.crt ca.crt; SHARD_CACHE_HTTP_ENDPOINT=localhost:8081\n{credentials}"
           "./shard-cache cluster health --wait 1m; metrics", "shardcache_members")
    checks(on, "a client without a token is rejected",
           "curl -s --cacert ca.crt https://localhost:8081/metrics", "unauthenticated")


def main() -> int:
    if reason := absent("micromamba"):
        print(f"kubernetes: SKIPPED: {reason}", file=sys.stderr)
        return SKIPPED
    checks = Checks()
    with cluster() as on:
        [image] = set(re.findall(r"`(shard-cache:[\d.]+\.\d+)`", (ROOT / "docs" / "deploy.md").read_text()))
        load_image(on, image)
        on.copy(ROOT / "deploy")
        for step in (check_installation, check_changes, check_persistence, check_security):
            step(checks, on)
            if checks.failed:
                print(on.run("kubectl get pods -o wide; kubectl logs --prefix --tail 20 -l app.kubernetes.io/name").stdout)
                break
    return checks.conclude()


if __name__ == "__main__":
    sys.exit(main())
