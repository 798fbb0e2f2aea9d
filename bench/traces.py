"""The workloads of bench/hits: public cache traces, which bench/README.md lists and credits, and seeded ones."""

import bisect
import dataclasses
import functools
import itertools
import lzma
import math
import pathlib
import random
import struct
import subprocess
from collections.abc import Callable, Iterator

from caches import KEY_BYTES, VALUE_BYTES_MAX

SEED = 1
# If a workload has no sizes, the size of key and value together is lognormal with these parameters, in bytes.
SIZE_MEDIAN, SIZE_SIGMA, SIZE_MAX = 230, 1.0, 16_000
ZIPF_KEYS = 500_000
# With churn, a new key replaces a random one once in this many requests.
CHURN_PERIOD = 8
# With scans, SCAN_KEYS new keys are read once in each SCAN_PERIOD requests, after the first SCAN_START of them.
SCAN_KEYS, SCAN_PERIOD, SCAN_START = 200_000, 1_500_000, 1_000_000

# A key, and the size of key and value together if the workload has sizes.
Requests = Iterator[tuple[int, int | None]]


@dataclasses.dataclass(frozen=True)
class Workload:
    """Keys are numbered from 0 in the order of their first request. `value_sizes` is indexed by key."""

    requests: list[int]
    value_sizes: list[int]
    # Whether most values are cached as hashes.
    has_hashes: bool = False

    def working_set_bytes(self) -> int:
        return sum(self.value_sizes) + KEY_BYTES * len(self.value_sizes)


def block_ranges(path: pathlib.Path) -> Requests:
    """Each line has the first block and the number of blocks."""
    for line in subprocess.run(["zstd", "-dc", "--", path], check=True, stdout=subprocess.PIPE).stdout.splitlines():
        first, count = map(int, line.split()[:2])
        yield from zip(range(first, first + count), itertools.repeat(None))


def binary_keys(layout: str, path: pathlib.Path) -> Requests:
    """The file is an array of integers. `layout` is their format for `struct`."""
    for (key,) in struct.iter_unpack(layout, lzma.decompress(path.read_bytes())):
        yield key, None


def cloudphysics(path: pathlib.Path) -> Requests:
    """CSV with a header: version, time, operation, size, block."""
    for line in lzma.decompress(path.read_bytes()).splitlines()[1:]:
        fields = line.split(b",")
        yield int(fields[4]), int(fields[3])


def webcachesim(path: pathlib.Path) -> Requests:
    """Each line has time, key and size."""
    for line in lzma.decompress(path.read_bytes()).splitlines():
        fields = line.split()
        yield int(fields[1]), int(fields[2])


def zipf(exponent: float, *, has_churn: bool = False, has_scans: bool = False) -> Requests:
    """An endless workload."""
    generator = random.Random(SEED)
    weights = list(itertools.accumulate(rank ** -exponent for rank in range(1, ZIPF_KEYS + 1)))
    keys, new_keys = list(range(ZIPF_KEYS)), itertools.count(ZIPF_KEYS)
    for number in itertools.count():
        if has_churn and number % CHURN_PERIOD == 0:
            keys[generator.randrange(ZIPF_KEYS)] = next(new_keys)
        if has_scans and number % SCAN_PERIOD == SCAN_START:
            yield from zip(itertools.islice(new_keys, SCAN_KEYS), itertools.repeat(None))
        yield keys[bisect.bisect_left(weights, generator.random() * weights[-1])], None


TRACES: dict[str, Callable[[pathlib.Path], Requests]] = {
    **{f"{name}.lis.zst": block_ranges for name in ("OLTP", "P2", "P3", "P6", "P12")},
    **{f"{name}.trace.xz": functools.partial(binary_keys, ">I")
       for name in ("orm-busy", "orm-night", "w106", "web07", "web12")},
    "scarab-recs.trace.xz": functools.partial(binary_keys, ">Q"),
    "cloudPhysicsIO.csv.xz": cloudphysics,
    "request.trace.xz": webcachesim,
}
WITH_HASHES = "zipf-0.9-hashes"
SEEDED: dict[str, Callable[[], Requests]] = {
    "zipf-0.9": functools.partial(zipf, 0.9),
    "zipf-1.0-churn": functools.partial(zipf, 1.0, has_churn=True),
    "zipf-1.0-churn-scans": functools.partial(zipf, 1.0, has_churn=True, has_scans=True),
    WITH_HASHES: functools.partial(zipf, 0.9),
}


def names(directory: pathlib.Path | None) -> list[str]:
    """The known traces in the directory, or the seeded workloads if it is None."""
    if directory is None:
        return list(SEEDED)
    if found := [name for name in TRACES if (directory / name).is_file()]:
        return found
    raise ValueError(f"{directory} has none of these traces: {', '.join(TRACES)}")


def load(directory: pathlib.Path | None, name: str, requests_max: int) -> Workload:
    """The first requests of a workload. A key keeps the size of its first request."""
    source = SEEDED[name]() if directory is None else TRACES[name](directory / name)
    generator = random.Random(SEED)
    numbers: dict[int, int] = {}
    workload = Workload([], [], has_hashes=name == WITH_HASHES)
    try:
        for key, size in itertools.islice(source, requests_max):
            number = numbers.setdefault(key, len(numbers))
            workload.requests.append(number)
            if number == len(workload.value_sizes):
                if size is None:
                    size = min(int(SIZE_MEDIAN * math.exp(generator.gauss(0, SIZE_SIGMA))), SIZE_MAX)
                workload.value_sizes.append(min(max(size - KEY_BYTES, 1), VALUE_BYTES_MAX))
    except (IndexError, ValueError, lzma.LZMAError, struct.error) as error:
        raise ValueError(f"{name} is malformed after {len(workload.requests)} requests: {error}") from error
    return workload
