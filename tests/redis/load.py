"""One connection of redis-py under load. The comment of failover.py describes the arguments and the output."""

import itertools
import sys
import time
from collections.abc import Callable

import redis
from redis.cluster import ClusterNode, RedisCluster
from redis.sentinel import Sentinel

PAUSE_SECONDS = 0.005
SCAN_INTERVAL = 100


def request(kind: str, number: int, send: Callable[..., object], *arguments: object) -> bool:
    """Sends a request and prints its result. Returns False if it fails."""
    try:
        text = send(*arguments)
    except (redis.RedisError, redis.exceptions.RedisClusterException) as error:
        kind, text = "failed", repr(error)
    print(time.time(), kind, number, text, flush=True)
    return kind != "failed"


def main() -> None:
    kind, prefix, *texts = sys.argv[1:]
    addresses = [(host, int(port)) for host, port in (text.rsplit(":", 1) for text in texts)]
    if kind != "sentinel":
        client = RedisCluster(startup_nodes=[ClusterNode(*address) for address in addresses], decode_responses=True)
    else:
        client = Sentinel(addresses).master_for("mymaster", decode_responses=True)
    for number in itertools.count():
        if request("set", number, client.set, f"{prefix}:{number}", number):
            request("get", number, client.get, f"{prefix}:{number}")
        if kind == "scanning" and number % SCAN_INTERVAL == 0:
            request("scan", number, lambda: len(set(client.scan_iter("fixed:*", 500))))
        time.sleep(PAUSE_SECONDS)


if __name__ == "__main__":
    main()
