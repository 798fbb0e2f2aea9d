"""The files through which the benchmark, the producer and the workers coordinate, outside the system under test."""

import dataclasses
import pathlib

# Each execution of a job appends one line of this length, with the job's number.
LINE_BYTES = 10


@dataclasses.dataclass(frozen=True)
class JobLog:
    folder: pathlib.Path

    def create(self) -> None:
        (self.folder / "executed").touch()

    def record(self, number: int) -> None:
        with (self.folder / "executed").open("a") as file:
            file.write(f"{number:0{LINE_BYTES - 1}}\n")

    def count(self) -> int:
        return (self.folder / "executed").stat().st_size // LINE_BYTES

    def executed(self) -> list[int]:
        return list(map(int, (self.folder / "executed").read_text().split()))

    def mark_ready(self, worker: int) -> None:
        (self.folder / f"ready-{worker}").touch()

    def ready_workers(self) -> int:
        return len(list(self.folder.glob("ready-*")))

    def stop_producer(self) -> None:
        (self.folder / "stop").touch()

    def is_producer_stopped(self) -> bool:
        return (self.folder / "stop").exists()

    def mark_sent(self, count: int) -> None:
        (self.folder / "sent.new").write_text(str(count))
        (self.folder / "sent.new").rename(self.folder / "sent")

    def sent(self) -> int | None:
        """The number of jobs, or None while the producer runs."""
        path = self.folder / "sent"
        return int(path.read_text()) if path.exists() else None
