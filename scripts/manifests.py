#!/usr/bin/env python3
"""Checks the Kubernetes manifests in deploy/kubernetes.

    manifests.py            renders each overlay, validates the objects against the schemas of the oldest supported and the
                            newest known Kubernetes release, and checks that related settings are consistent
    manifests.py --alerts   generates components/monitoring/alerts.yaml from deploy/prometheus/rules.yml

Needs kubectl, and the packages of scripts/requirements.txt.
"""

import argparse
import os
import pathlib
import re
import shutil
import subprocess
import sys
import tempfile
from typing import Any

import kubernetes_validate
import yaml

ROOT = pathlib.Path(__file__).resolve().parent.parent
FOLDER = ROOT / "deploy" / "kubernetes"
RULES = ROOT / "deploy" / "prometheus" / "rules.yml"
# The components that each overlay is checked with.
COMBINED = ("clients", "replica-sets", "secret")
ALERTS = FOLDER / "components" / "monitoring" / "alerts.yaml"
# The API group of the Prometheus operator. Its schemas are not part of Kubernetes.
FOREIGN = "monitoring.coreos.com/"
OLDEST = "1.25.0"
# Bytes per second that a node copies under load: an eighth of the default handoff.bytes_per_second_max.
HANDOFF_RATE_MIN = 4 << 20
# Seconds for the rest of a graceful shutdown, including node.drain_notice.
SHUTDOWN_SECONDS = 25
UNITS = {"Ki": 10, "Mi": 20, "Gi": 30, "KiB": 10, "MiB": 20, "GiB": 30}

Object = dict[str, Any]


def render(folder: pathlib.Path) -> list[Object]:
    """The objects that `kubectl apply -k` would apply."""
    done = subprocess.run(["kubectl", "kustomize", folder], check=True, stdout=subprocess.PIPE, text=True)
    return list(yaml.safe_load_all(done.stdout))


def with_component(overlay: pathlib.Path, component: str) -> list[Object]:
    """The objects of an overlay with an additional component."""
    with tempfile.TemporaryDirectory() as folder:
        base, added = (os.path.relpath(path, folder) for path in (overlay, FOLDER / "components" / component))
        content = {"kind": "Kustomization", "resources": [base], "components": [added]}
        pathlib.Path(folder, "kustomization.yaml").write_text(yaml.safe_dump(content))
        return render(pathlib.Path(folder))


def find(objects: list[Object], kind: str, name: str = "shard-cache") -> Object:
    """The object with this kind and name. Compares only the start of the name, because kustomize may append a hash."""
    return next(it for it in objects if it["kind"] == kind and it["metadata"]["name"].startswith(name))


def size(text: str) -> int:
    """Parses a size in the format of Kubernetes or of the node's configuration. Returns bytes."""
    number, unit = re.fullmatch(r"(\d+)(\w*)", text).groups()  # type: ignore[union-attr]
    return int(number) << UNITS[unit] if unit else int(number)


def alerts() -> str:
    """The alerts as a PrometheusRule object for the Prometheus operator."""
    groups = RULES.read_text().partition("\ngroups:\n")[2]
    if not groups:
        raise ValueError(f"{RULES} has no groups")
    indented = re.sub(r"^(?=.)", "  ", groups, flags=re.MULTILINE)
    return (f"# Generated from {RULES.relative_to(ROOT)} by scripts/manifests.py --alerts. Do not edit.\n"
            "# yamllint disable rule:line-length\n"
            "apiVersion: monitoring.coreos.com/v1\nkind: PrometheusRule\nmetadata:\n  name: shard-cache\n  labels:\n"
            f"    app.kubernetes.io/name: shard-cache\nspec:\n  groups:\n{indented}")


def problems_of(objects: list[Object]) -> list[str]:
    """The problems in the rendered objects of an overlay."""
    problems = []
    for version in (OLDEST, kubernetes_validate.latest_version()):
        for it in objects:
            if it["apiVersion"].startswith(FOREIGN):
                continue
            try:
                kubernetes_validate.validate(it, version, strict=True)
            except kubernetes_validate.ValidationError as error:
                problems.append(f"{it['kind']} {it['metadata']['name']}, Kubernetes {version}: {error.message}")
    pod = find(objects, "StatefulSet")["spec"]["template"]["spec"]
    [node] = pod["containers"]
    config = yaml.safe_load(find(objects, "ConfigMap")["data"]["config.yaml"])
    limit, max_memory = size(node["resources"]["limits"]["memory"]), size(config["server"]["cache"]["max_memory"])
    if max_memory * 1.05 + (64 << 20) > limit:
        problems.append(f"max_memory {max_memory} is too high for the container's memory limit of {limit} bytes")
    for claim in find(objects, "StatefulSet")["spec"].get("volumeClaimTemplates", []):
        if (storage := size(claim["spec"]["resources"]["requests"]["storage"])) < 3 * max_memory:
            problems.append(f"the volume has {storage} bytes, but the log can reach {3 * max_memory}")
    grace = pod["terminationGracePeriodSeconds"]
    variables = {it["name"]: it.get("value") for it in node["env"]}
    if variables["SHARD_CACHE__NODE__STOP_GRACE_PERIOD"] != str(grace):
        problems.append(f"SHARD_CACHE__NODE__STOP_GRACE_PERIOD differs from terminationGracePeriodSeconds, which is {grace}")
    if grace < (needed := max_memory // HANDOFF_RATE_MIN + SHUTDOWN_SECONDS):
        problems.append(f"terminationGracePeriodSeconds is {grace}, but the handoff of max_memory can take {needed} s")
    if config["cluster"]["min_members"] != (majority := find(objects, "StatefulSet")["spec"]["replicas"] // 2 + 1):
        problems.append(f"cluster.min_members is not {majority}, a majority of the pods")
    notice = config["node"].get("drain_notice", "1s")
    if notice not in {f"{seconds}s" for seconds in range(5, 11)}:
        problems.append(f"node.drain_notice is {notice}, but Kubernetes needs 5 to 10 s to remove an endpoint")
    # Gateways and service meshes choose the protocol by appProtocol.
    is_tls = "SHARD_CACHE__SECURITY__CERTIFICATE_FILE" in variables
    protocols = {it["name"]: it["appProtocol"] for it in find(objects, "Service")["spec"]["ports"]}
    expected = {"grpc": "https", "http": "https"} if is_tls else {"grpc": "kubernetes.io/h2c", "http": "http"}
    expected |= {"sentinel": "tcp", "redis-cluster": "tcp"}
    if protocols != expected:
        problems.append(f"the appProtocol of the service's ports is {protocols}, but the nodes use {expected}")
    ports = {it["name"]: str(it["containerPort"]) for it in node["ports"]}
    for port, setting in (("sentinel", "SENTINEL_PORT"), ("redis-cluster", "CLUSTER_PORT")):
        if variables[f"SHARD_CACHE__SERVER__RESP__{setting}"] != ports[port]:
            problems.append(f"SHARD_CACHE__SERVER__RESP__{setting} is not {ports[port]}, the port {port}")
    release = re.search(r'^version = "(.*)"$', (ROOT / "Cargo.toml").read_text(), re.MULTILINE)
    if release is None or not node["image"].endswith(f"shard-cache:{release[1]}"):
        problems.append(f"the image is {node['image']}, which does not match the version in Cargo.toml")
    return problems


def has_anti_affinity(pods: Object) -> bool:
    """Whether the scheduler never places two pods on one machine."""
    affinity = pods["spec"]["template"]["spec"].get("affinity", {}).get("podAntiAffinity", {})
    required = affinity.get("requiredDuringSchedulingIgnoredDuringExecution", [])
    labels = pods["spec"]["selector"]["matchLabels"]
    return any(it["topologyKey"] == "kubernetes.io/hostname" and it["labelSelector"]["matchLabels"].items() <= labels.items()
               for it in required)


def production_problems(pods: Object) -> list[str]:
    """The problems of a StatefulSet that only matter in production."""
    problems = []
    if not has_anti_affinity(pods):
        problems.append("two pods can run on one machine, so its failure could affect two owners of a key")
    if pods["spec"]["replicas"] % 3:
        problems.append("three zones would have different numbers of pods")
    [node] = pods["spec"]["template"]["spec"]["containers"]
    required = {"SHARD_CACHE_SECRET_FILE", "SHARD_CACHE__SECURITY__USERS_FILE"}
    problems += [f"{name} is not set" for name in sorted(required - {it["name"] for it in node["env"]})]
    return problems


def check() -> int:
    """Checks all overlays, and that the monitoring component can be rendered."""
    if shutil.which("kubectl") is None:
        print("kubectl is missing", file=sys.stderr)
        return 1
    failed = 0
    if ALERTS.read_text() != alerts():
        print("alerts.yaml is outdated: run scripts/manifests.py --alerts", file=sys.stderr)
        failed += 1
    render(ALERTS.parent)
    for overlay in sorted((FOLDER / "overlays").iterdir()):
        rendered = {overlay.name: render(overlay)}
        rendered |= {f"{overlay.name} with {name}": with_component(overlay, name) for name in COMBINED}
        for name, objects in rendered.items():
            problems = problems_of(objects)
            if overlay.name != "local":
                problems += production_problems(find(objects, "StatefulSet"))
            for problem in problems:
                print(f"{name}: {problem}", file=sys.stderr)
            failed += len(problems)
    return 1 if failed else 0


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--alerts", action="store_true")
    if parser.parse_args().alerts:
        ALERTS.write_text(alerts())
        return 0
    return check()


if __name__ == "__main__":
    sys.exit(main())
