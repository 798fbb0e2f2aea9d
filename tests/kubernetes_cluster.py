"""A Kubernetes cluster of one machine, in a container without a network. Pulls no image.

Kubernetes and CoreDNS come from conda-forge, and the other programs from Debian. The cluster has no controller for network
policies, and no provisioner of volumes.
"""

import json
import os
import pathlib
import secrets
import shlex
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager

from machines import Machine, debian_image, docker, machine

CONDA_PACKAGES = ["kubernetes-server=1.34", "kubernetes-node=1.34", "kubernetes-client=1.34", "coredns"]
DEBIAN_PACKAGES = ["containerd", "containernetworking-plugins", "etcd-server", "iproute2", "iptables", "busybox-static",
                   "curl", "openssl"]
ADDRESS, PODS, SERVICES = "10.200.0.1", "10.201.0.0/24", "10.202.0.0/24"
# The image of the process that holds the namespaces of a pod.
PAUSE_IMAGE = "shard-cache-test-pause:1"

NETWORK = f"""
ip link add eth0 type bridge && ip address add {ADDRESS}/24 dev eth0 && ip link set eth0 up
ip route add default dev eth0
"""
# The kubelet writes these settings of the kernel unless they have its values. They apply to the whole host, so files
# hide them. The kubelet also opens the kernel's log, which containers lack.
HIDE_KERNEL_SETTINGS = """
for it in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \\
        kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
    file=$(mktemp) && echo "${it#*=}" > "$file" && mount --bind "$file" "/proc/sys/${it%=*}"
done
ln -s /dev/null /dev/kmsg
"""
# Lets the kubelet manage the cgroups of the container. With cgroup v2, a cgroup with processes cannot delegate controllers.
DELEGATE_CGROUPS = """
for it in $(findmnt --types cgroup,cgroup2 --list --noheadings --output TARGET); do mount -o remount,bind,rw "$it"; done
cd /sys/fs/cgroup
if [ -e cgroup.controllers ]; then
    mkdir init && for process in $(cat cgroup.procs); do echo "$process" > init/cgroup.procs || true; done
    sed 's/[a-z_]*/+&/g' cgroup.controllers > cgroup.subtree_control
fi
"""
KUBECONFIG = "--kubeconfig=/root/.kube/config"
API_SERVER = (f"kube-apiserver --etcd-servers=http://127.0.0.1:2379 --advertise-address={ADDRESS} --cert-dir=certificates "
              f"--service-cluster-ip-range={SERVICES} --token-auth-file=tokens.csv --service-account-issuer=test "
              "--service-account-key-file=accounts.key --service-account-signing-key-file=accounts.key "
              "--kubelet-preferred-address-types=InternalIP")
CLIENTS_OF_THE_API = {
    "controllers": f"kube-controller-manager {KUBECONFIG} --leader-elect=false",
    "scheduler": f"kube-scheduler {KUBECONFIG} --leader-elect=false",
    "kubelet": f"kubelet {KUBECONFIG} --config=kubelet.json --node-ip={ADDRESS}",
    "proxy": f"kube-proxy {KUBECONFIG} --cluster-cidr={PODS} --oom-score-adj=0 --conntrack-max-per-core=0 "
             "--conntrack-tcp-timeout-established=0 --conntrack-tcp-timeout-close-wait=0",
    "dns": "coredns -conf Corefile",
}


def files(token: str) -> dict[str, str]:
    """The configuration of the programs, by path."""
    return {
        "tokens.csv": f"{token},admin,admin,system:masters\n",
        ".kube/config": json.dumps({
            "apiVersion": "v1", "kind": "Config", "current-context": "test",
            "clusters": [{"name": "test", "cluster": {"server": "https://127.0.0.1:6443",
                                                      "insecure-skip-tls-verify": True}}],
            "users": [{"name": "test", "user": {"token": token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}]}),
        "kubelet.json": json.dumps({
            "apiVersion": "kubelet.config.k8s.io/v1beta1", "kind": "KubeletConfiguration", "failSwapOn": False,
            "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
            "authorization": {"mode": "AlwaysAllow"}, "clusterDNS": [ADDRESS], "clusterDomain": "cluster.local",
            "resolvConf": "", "oomScoreAdj": 0, "imageGCHighThresholdPercent": 100,
            "evictionHard": {"nodefs.available": "0%"}}),
        "/etc/containerd/config.toml": f"""version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{PAUSE_IMAGE}"
restrict_oom_score_adj = true
disable_apparmor = true
cni.bin_dir = "/usr/lib/cni"
""",
        "/etc/cni/net.d/pods.conflist": json.dumps({"cniVersion": "1.0.0", "name": "pods", "plugins": [{
            "type": "bridge", "isDefaultGateway": True, "hairpinMode": True,
            "ipam": {"type": "host-local", "subnet": PODS}}]}),
        "Corefile": f""".:53 {{
    bind {ADDRESS}
    kubernetes cluster.local {{
        kubeconfig /root/.kube/config test
    }}
}}
""",
    }


def programs() -> pathlib.Path:
    """The directory with the programs from conda-forge. Downloads them once."""
    prefix = pathlib.Path(os.environ.get("XDG_CACHE_HOME") or pathlib.Path.home() / ".cache") / "shard-cache" / "kubernetes"
    if not (prefix / "bin" / "kubelet").exists():
        subprocess.run(["micromamba", "create", "--yes", "--quiet", "--prefix", prefix, "--channel", "conda-forge",
                        *CONDA_PACKAGES], check=True)
    return prefix


def write(on: Machine, path: str, text: str) -> None:
    on.prepare(f"mkdir -p $(dirname {path}) && printf %s {shlex.quote(text)} > {path}")


def load_image(on: Machine, image: str) -> None:
    """Copies an image from the Docker engine to the cluster."""
    with tempfile.TemporaryDirectory(prefix="shard-cache-kubernetes-") as folder:
        archive = pathlib.Path(folder) / "image.tar"
        docker("save", "--output", archive, image)
        on.copy(archive)
    on.prepare("ctr --namespace k8s.io images import image.tar")


def load_pause_image(on: Machine) -> None:
    root = subprocess.run(["docker", "exec", on.container, "tar", "-cC", "/bin", "busybox"], check=True, capture_output=True)
    subprocess.run(["docker", "import", "--change", 'ENTRYPOINT ["/busybox", "sleep", "infinity"]', "-", PAUSE_IMAGE],
                   input=root.stdout, check=True, stdout=subprocess.DEVNULL)
    load_image(on, PAUSE_IMAGE)
    docker("rmi", PAUSE_IMAGE)


@contextmanager
def cluster() -> Iterator[Machine]:
    """The machine of a running cluster. `kubectl` works on it."""
    image = debian_image("kubernetes", "bookworm", DEBIAN_PACKAGES)
    rights = [*(f"--cap-add={it}" for it in ("SYS_ADMIN", "NET_ADMIN", "SYS_PTRACE")),
              *(f"--security-opt={it}=unconfined" for it in ("seccomp", "apparmor", "systempaths"))]
    options = [*rights, "--init", "--network=none", "--cgroupns=private", "--tmpfs=/run:exec",
               "--volume=/var/lib/containerd", "--volume=/var/lib/kubelet", f"--volume={programs()}:/opt/conda:ro",
               "--env=PATH=/usr/sbin:/usr/bin:/sbin:/bin:/opt/conda/bin"]
    with machine("kubernetes", image, options, ["sleep", "infinity"]) as it:
        for script in (NETWORK, HIDE_KERNEL_SETTINGS, DELEGATE_CGROUPS, "mount --make-rshared /",
                       "openssl genrsa -out accounts.key"):
            it.prepare(script)
        for path, text in files(secrets.token_hex()).items():
            write(it, path, text)
        it.start("containerd", "containerd")
        it.start("etcd", "etcd --data-dir=/run/etcd")
        it.start("api", API_SERVER)
        it.until("kubectl get --raw /readyz")
        for name, command in CLIENTS_OF_THE_API.items():
            it.start(name, command)
        load_pause_image(it)
        it.until("kubectl get serviceaccount default && kubectl wait --for=condition=Ready node/kubernetes")
        yield it
