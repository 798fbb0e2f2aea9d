"""The part `network`: throughput of single requests with a delay between the zones."""

import statistics
import sys
from collections.abc import Sequence

from scaling.report import Report

from clustering import client, systems, zones
from clustering.keys import EVALSHA, GET, INCR, SET, Keys
from clustering.options import Options

# Divides evenly among three and five zones.
CONNECTIONS = 15
KEYS = 8000
ROWS = {
    "get": [GET],
    "set": [SET],
    "incr": [INCR],
    "script": [EVALSHA],
    "multi": ["MULTI", SET, "INCR counter:{1}", "INCR counter:{2}", "EXEC"],
}


def rate(system: systems.System, keys: Keys, commands: Sequence[str], seconds: float, *, is_spread: bool) -> float:
    if system.is_waiting and commands != [GET]:
        commands = [*commands, "WAIT 1 0"]
    routes = system.clients(CONNECTIONS, is_spread=is_spread)
    return client.run(system, routes, client.Pipeline(commands), keys.prepare(commands), seconds).rate


def compare(report: Report, name: str, running: zones.Zones, keys: Sequence[Keys], options: Options) -> list[list[str]]:
    """The lines of one kind of request. Each repetition measures all systems in both placements."""
    repetitions, seconds = (1, 0.2) if options.is_quick else (3, 0.4)
    rates: dict[tuple[str, str], list[float]] = {}
    failed: dict[tuple[str, str], str] = {}
    for _ in range(repetitions):
        for placement, is_spread in zones.PLACEMENTS.items():
            for system, own_keys in zip(running.systems, keys, strict=True):
                cell = placement, system.name
                try:
                    if cell not in failed:
                        measured = rate(system, own_keys, ROWS[name], seconds, is_spread=is_spread)
                        rates.setdefault(cell, []).append(measured)
                except systems.ROW_ERRORS as error:
                    failed[cell] = report.failed(", ".join(("network", name, *cell, running.description)), error)
    baseline = "beside", running.waiting.name

    def text(cell: tuple[str, str]) -> str:
        if cell in failed:
            return failed[cell]
        absolute = f"{statistics.median(rates[cell]):.0f}"
        if baseline in failed:
            return absolute
        ratio = statistics.median(own / other for own, other in zip(rates[cell], rates[baseline], strict=True))
        return f"{absolute} ({ratio:.2f})"

    return [[f"`{name}`", placement, *(text((placement, system.name)) for system in running.systems)]
            for placement in zones.PLACEMENTS]


def measure(report: Report, options: Options) -> None:
    for round_trip_ms in zones.ROUND_TRIPS_MS:
        with zones.running(options.binary, round_trip_ms) as running:
            keys, lines = [Keys(system, KEYS) for system in running.systems], []
            for name in options.selected(ROWS):
                print(f"network: {name} at {round_trip_ms} ms", file=sys.stderr)
                lines += compare(report, name, running, keys, options)
        report.table(f"Requests per second at {running.description}",
                      ("row", "clients", *(system.name for system in running.systems)), lines)
