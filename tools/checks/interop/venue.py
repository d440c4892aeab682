"""The venue under test: a child process `lockstep serve` with its own configuration and directory."""

import os
import re
import time
from datetime import datetime, timezone
from pathlib import Path

from launcher import Launcher, wait_until

FIRMS = {1: "ALFA", 2: "BRVO"}
# user -> (session id, firm, cancel on disconnect)
USERS = {"ALICE": (1, "ALFA", False), "BOB": (2, "BRVO", False),
         "CAROL": (3, "BRVO", True), "RAW": (4, "ALFA", False),
         # Used by the load generator. What they receive is not in the transcript.
         "LOAD1": (5, "ALFA", False), "LOAD2": (6, "BRVO", False)}
# Each scenario has its own instrument, so that it does not see the orders of others.
SYMBOLS = [f"SYM{i:02}" for i in range(1, 25)]
STOP_SECONDS_MAX = 20
PEER_TIMEOUT_MS = 5000


class Venue:
    """Starts, stops and kills `serve`. The journal remains for the next start."""

    def __init__(self, binary, directory):
        self.launcher = Launcher(binary, directory, STOP_SECONDS_MAX)
        self.binary, self.directory = self.launcher.binary, self.launcher.directory
        self.log_buffer = Path(f"/dev/shm/lockstep-interop-{os.getpid()}.log")
        self.address = None
        self.driver = None
        self.start_seconds = 0.0
        # The venue's midnight was half a day ago, so that no midnight comes during a run.
        self.utc_offset_hours = 12 - datetime.now(timezone.utc).hour
        self.password_hash = self.launcher.hash_password()

    def venue_seconds(self):
        """Returns the seconds since the venue's midnight."""
        return (time.time() + self.utc_offset_hours * 3600) % 86_400

    def _configuration(self, driver, policy, close_at=None):
        # In the names of the time zone database, fixed offsets have the opposite sign, as in POSIX: a zone ahead
        # of UTC has a minus.
        day = [f'time_zone = "Etc/GMT{-self.utc_offset_hours:+d}"']
        if close_at is not None:
            hours, seconds = divmod(int(close_at), 3600)
            day += [f'close_at = "{hours:02}:{seconds // 60:02}:{seconds % 60:02}"']
        parts = [
            "[data]", 'directory = "data"', f'log_buffer = "{self.log_buffer}"',
            "[acknowledge]", f'policy = "{policy}"', "allow_volatile = true",
            "[network]", 'listen = "127.0.0.1:0"', f'driver = "{driver}"',
            f'peer_timeout = "{PEER_TIMEOUT_MS}ms"',
            "[journal]", f"segment_bytes = {4 << 20}", f"log_buffer_bytes = {4 << 20}",
            "[day]", *day,
            "[[thread]]", 'idle = "yield"',
            'agents = ["order_entry", "sequencer", "consensus", "engine"]',
            "[[thread]]", 'idle = "park"', 'agents = ["journal", "stream"]',
        ]
        for number, code in FIRMS.items():
            parts += ["[[firm]]", f"id = {number}", f'code = "{code}"']
        for user, (number, firm, cancel) in USERS.items():
            parts += ["[[session]]", f"id = {number}", f'user = "{user}"', f'firm = "{firm}"',
                      f'password_argon2id = "{self.password_hash}"',
                      f"cancel_on_disconnect = {str(cancel).lower()}"]
        for number, symbol in enumerate(SYMBOLS, 1):
            parts += ["[[instrument]]", f"id = {number}", f'symbol = "{symbol}"']
        return "\n".join(parts) + "\n"

    def close_day_at(self, close_at):
        """Changes the running venue's calendar. `close_at` is in seconds after the venue's midnight."""
        path = self.directory / "closing.toml"
        path.write_text(self._configuration("auto", "durable", close_at))
        self.launcher.admin("apply", path, "--config", path)

    def start(self, driver="auto", policy="durable"):
        """Starts the venue and waits until it listens."""
        path = self.directory / "venue.toml"
        path.write_text(self._configuration(driver, policy))
        if not (self.directory / "data" / "journal").exists():
            self.launcher.lockstep("format", "--config", path)
        # `--end-with-parent` would end it with the calling thread.
        self.launcher.start("serve", self.binary, "serve", "--config", path)

        def listening():
            self.launcher.check_runs("serve")
            return re.search(r"^listening on ([\d.]+):(\d+) driver (\S+)\s", self.launcher.log("serve"), re.MULTILINE)

        found = wait_until("the venue's address", listening, details=lambda: self.launcher.log("serve")[-2000:])
        self.address, self.driver = (found[1], int(found[2])), found[3]

    def terminate(self):
        """Stops the venue with SIGTERM, as an operator does. Returns the exit code."""
        return self.launcher.stop("serve")

    def kill(self):
        """Kills the process with SIGKILL."""
        self.launcher.kill("serve")

    def clean_up(self):
        if self.launcher.runs("serve"):
            self.kill()
        self.log_buffer.unlink(missing_ok=True)
