"""Tests that the deployment trial detects each kind of leak, and no other change: python3 levels_test.py"""

import unittest

from checker import Violation
from deployment.levels import DISK, FILES, MEMORY, MIB, STREAM_FILES, check_levels

MINUTES = 42


def check(kind, value_at):
    check_levels([{("node", kind): value_at(minute)} for minute in range(MINUTES)])


class Levels(unittest.TestCase):
    def test_steady_growth_fails(self):
        leaks = {MEMORY: lambda minute: 2000 * MIB + minute * MIB // 2, FILES: lambda minute: 70 + minute // 4,
                 STREAM_FILES: lambda minute: 20 + minute, DISK: lambda minute: (15 + minute) * 3 * MIB}
        for kind, leak in leaks.items():
            with self.subTest(kind), self.assertRaisesRegex(Violation, f"{kind} of node"):
                check(kind, leak)

    def test_a_buffer_that_fills_early_passes(self):
        check(MEMORY, lambda minute: min(minute, MINUTES // 3) * 5 * MIB)

    def test_the_files_of_a_replay_pass(self):
        check(STREAM_FILES, lambda minute: 20 + 8 * (minute > 25))

    def test_the_connections_of_an_attack_pass(self):
        check(FILES, lambda minute: 20 + 100 * (minute > 30 and minute % 5 != 0))


if __name__ == "__main__":
    unittest.main()
