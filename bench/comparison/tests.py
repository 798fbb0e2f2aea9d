"""Tests of the judges of `bench/compare-systems`. `make bench-load` runs them first."""

import socket
import types
import typing
import unittest

import wire
from clustering.systems import RowError

from comparison import commands, goals, pages, rows, turns
from comparison.results import Results


class Judges(unittest.TestCase):
    def test_names_are_unique_and_exist(self) -> None:
        names, outcomes = set(map(str, rows.ROWS)), goals.judge(Results())
        self.assertEqual(len(names), len(rows.ROWS))
        self.assertLessEqual({row for it in goals.FROM_ROWS for row in it.rows}, names)
        self.assertLessEqual(set(pages.HEADLINES), set(outcomes))
        for part in pages.UNPUBLISHED:
            self.assertTrue(any(part in it for it in (*names, *outcomes)), part)

    def test_a_failed_repetition_has_no_quotient_and_voids_a_throughput(self) -> None:
        results = Results()
        results.samples["cluster set 6x64 512B"] = [{"throughput": it} for it in (10, 40, 9)]
        for row in ("cluster set 6x64", "synced set 6x64"):
            results.samples[row] = [{"throughput": 2}, None, {"throughput": 3}]
        results.missing["synced set 6x64"] = "MASTERDOWN"
        outcomes = goals.judge(results)
        self.assertEqual(outcomes["quorum Set: 512 B / 100 B"].range, (3, 5))
        self.assertEqual(outcomes["quorum Sets with sync: batch, per second, without errors"].missing, "MASTERDOWN")

    def test_an_error_ends_a_transaction_early(self) -> None:
        pipeline = turns.CountingPipeline(["MULTI", "DECR a{0}", "INCR b{1}", "EXEC"])
        for last, errors in ((b"*2\r\n:-1\r\n:1\r\n", 0), (b"-TRYAGAIN\r\n", 1)):
            replies = b"+OK\r\n+QUEUED\r\n+QUEUED\r\n" + last
            self.assertEqual([end for end in range(len(replies) + 1) if pipeline.is_complete(replies[:end])], [len(replies)])
            self.assertEqual(pipeline.errors, errors)

    def test_missing_surplus_and_altered_messages_are_errors(self) -> None:
        for data in (commands.FRAME * 2, commands.FRAME * 4, commands.FRAME.replace(b"v\r", b"w\r") * 3):
            near, far = socket.socketpair()
            with near, far, self.assertRaises(RowError):
                far.sendall(data)
                far.close()
                commands.receive([typing.cast(wire.Connection, types.SimpleNamespace(socket=near))], 3, [])
