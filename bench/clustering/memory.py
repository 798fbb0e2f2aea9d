"""The part `memory`: resident memory of three nodes, beside a Valkey primary with two replicas."""

import caches
from scaling.report import Report

from clustering import keys, systems
from clustering.delay import LOOPBACK
from clustering.options import Options

COPIES = 3
ROWS = ("resident",)
KEYS, QUICK_KEYS = 1_000_000, 40_000
VALUE_BYTES = 100


def cells(system: systems.System, count: int) -> list[str]:
    def resident_bytes() -> int:
        return caches.stable_resident_bytes(system.name, system.pids)

    empty = resident_bytes()
    keys.fill(system, count, VALUE_BYTES)
    full = resident_bytes()
    if any(route.info("stats")["evicted_keys"] != "0" for route in system.routes):
        raise systems.RowError(f"{system.name} evicted keys, because the machine has too little memory")
    return [f"{empty / caches.MIB:.0f}", f"{full / caches.MIB:.0f}", f"{(full - empty) / count:.0f}"]


def measure(report: Report, options: Options) -> None:
    count, machines, lines = QUICK_KEYS if options.is_quick else KEYS, [LOOPBACK] * COPIES, []
    for name, started in (("3 nodes", systems.cluster(options.binary, machines)),
                          ("Valkey with two replicas", systems.valkey(machines))):
        with started as system:
            lines.append([name, *cells(system, count)])
    report.table(f"Resident memory of all servers with {count} values of {VALUE_BYTES} bytes",
                  ("system", "MiB when empty", "MiB with the keys", "additional bytes per key"), lines)
