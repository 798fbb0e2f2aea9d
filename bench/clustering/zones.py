"""The systems and client placements that the parts `network` and `jobs` compare."""

import contextlib
import dataclasses
import statistics
import time
from collections.abc import Iterator, Sequence

from clustering import delay, nagle, systems
from clustering.systems import System

ROUND_TRIPS_MS = (0, 2)
# For each placement, whether the clients are spread over the zones.
PLACEMENTS = {"beside": False, "spread": True}


@dataclasses.dataclass(frozen=True)
class Zones:
    """Running systems. `valkey` and `waiting` share their servers."""

    valkey: System
    waiting: System
    three: System
    five: System
    # The configured and the measured round-trip time, for the title of a table.
    description: str

    @property
    def systems(self) -> Sequence[System]:
        return self.waiting, self.valkey, self.three, self.five


def ping_ms(route: systems.Route) -> float:
    with contextlib.closing(route.connect()) as connection:
        durations = []
        for _ in range(51):
            began = time.monotonic()
            connection.call(b"PING")
            durations.append(time.monotonic() - began)
    return statistics.median(durations) * 1000


@contextlib.contextmanager
def running(binary: str, round_trip_ms: int) -> Iterator[Zones]:
    with (delay.machines(5, round_trip_ms) as machines, systems.valkey(machines[:3]) as valkey,
          systems.cluster(binary, machines[:3]) as three, systems.cluster(binary, machines) as five):
        for replica in valkey.pids[1:]:
            nagle.disable(replica, valkey.routes[0].server)
        description = f"a round trip of {round_trip_ms} ms (PING between zones: {ping_ms(valkey.routes[1]):.2f} ms)"
        yield Zones(valkey, valkey.waiting(), three, five, description)
