"""Starts, runs and ends the processes of the Python checks. `interop` and `trials` import it through a symbolic link.

It uses only the standard library, and never signals a process that it has not started.
"""

import asyncio
import re
import shutil
import subprocess
import sys
import time
from datetime import datetime, timezone
from pathlib import Path

PASSWORD = "Secret1"
WAIT_SECONDS_MAX = 60
#: At the end of a check, a process is killed if it outlasts SIGTERM by this long.
STOP_SECONDS_MAX = 10


class Launcher:
    """Runs commands in one directory. `with` stops all processes at its end.

    To run something in a node's network namespace, begin its words with `Network.inside`.
    """

    def __init__(self, binary, directory, seconds_max=WAIT_SECONDS_MAX):
        """`seconds_max` limits each command, and each wait for a process to exit."""
        self.binary, self.directory, self.seconds_max = Path(binary).absolute(), Path(directory).absolute(), seconds_max
        self.directory.mkdir(parents=True, exist_ok=True)
        #: The latest process with each name, and where its output begins in the log.
        self.processes, self.log_starts = {}, {}

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.stop_all()

    def start(self, name, *words, **options):
        """Starts a process, whose output is appended to NAME.log. `options` are those of `subprocess.Popen`."""
        assert not self.runs(name), f"{name} is already running"
        with open(self.log_path(name), "a") as log:
            self.log_starts[name] = log.tell()
            self.processes[name] = subprocess.Popen(words, cwd=self.directory, stdout=log, stderr=log, **options)
        return self.processes[name]

    def log_path(self, name):
        return self.directory / f"{name}.log"

    def log(self, name):
        """The output of the latest process with that name."""
        return self.log_path(name).read_bytes()[self.log_starts[name]:].decode(errors="replace")

    def runs(self, name):
        return name in self.processes and self.processes[name].poll() is None

    def check_runs(self, name):
        assert self.runs(name), f"{name} has exited with {self.processes[name].returncode}:\n{self.log(name)[-2000:]}"

    def stop(self, name):
        """Sends SIGTERM, and returns the exit code."""
        self.processes[name].terminate()
        return self.processes[name].wait(self.seconds_max)

    def kill(self, name):
        """Sends SIGKILL if the process runs, and waits for its exit."""
        if self.runs(name):
            self.processes[name].kill()
            self.processes[name].wait(self.seconds_max)

    def stop_all(self):
        """Lets each process end its own children, as nginx and the demo must."""
        for process in self.processes.values():
            process.terminate()
        for name, process in self.processes.items():
            try:
                process.wait(STOP_SECONDS_MAX)
            except subprocess.TimeoutExpired:
                self.kill(name)

    def kill_all(self):
        """Also ends frozen processes at once, and leaves all files as they are."""
        for name in list(self.processes):
            self.kill(name)

    def attempt(self, *words, **options):
        """Runs a command that may fail. Takes the options of `subprocess.run`, and returns its result."""
        defaults = {"cwd": self.directory, "timeout": self.seconds_max}
        return subprocess.run(words, capture_output=True, text=True, **defaults | options)

    def run(self, *words, code=0, **options):
        """Runs a command that must exit with `code`, and returns its output."""
        done = self.attempt(*words, **options)
        assert done.returncode == code, f"{' '.join(map(str, words))} exited with {done.returncode}: {done.stdout}{done.stderr}"
        return done.stdout

    def lockstep(self, *words, **options):
        return self.run(self.binary, *words, **options)

    def admin(self, *words):
        """A subclass with several nodes adds the options that choose one."""
        return self.lockstep("admin", "--yes", *words)

    def hash_password(self, password=PASSWORD):
        done = self.attempt(self.binary, "admin", "hash-password", input=password + "\n", check=True)
        return done.stdout.strip()


class AsyncLauncher(Launcher):
    """For checks whose clients need the event loop while a command runs: await `run`, `lockstep` and `admin`."""

    async def run(self, *words, **options):
        return await asyncio.to_thread(super().run, *words, **options)


def wait_until(what, condition, seconds_max=WAIT_SECONDS_MAX, pause=0.02, details=lambda: ""):
    """Calls `condition` until its result is true, and returns that. `details` explains a timeout."""
    deadline = time.monotonic() + seconds_max
    while not (result := condition()):
        assert time.monotonic() < deadline, f"timed out waiting for {what}\n{details()}"
        time.sleep(pause)
    return result


async def eventually(check):
    """Calls `check` until it raises no AssertionError, and returns its result."""
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    while True:
        try:
            return await result if asyncio.iscoroutine(result := check()) else result
        except AssertionError:
            if time.monotonic() > deadline:
                raise
        await asyncio.sleep(0.05)


def edit(path, pattern, replacement):
    """Replaces the first match in a configuration, which must have one. `^` and `$` match at each line."""
    text, count = re.subn(pattern, replacement, path.read_text(), count=1, flags=re.MULTILINE)
    assert count, f"{path} lacks {pattern}"
    path.write_text(text)


def noon_zone():
    """Returns a time zone in which it is about noon, so that no trading day ends during a run."""
    # As in POSIX, a zone that is ahead of UTC has a minus in its name.
    return f"Etc/GMT{datetime.now(timezone.utc).hour - 12:+d}"


def enter_namespaces():
    """Returns only in network and mount namespaces of the script's own, which needs root.

    Outside them, it runs the script again with `--inside` as the first argument, and exits with that run's code.
    """
    if sys.argv[1:2] != ["--inside"]:
        words = ["unshare", "--net", "--mount", sys.executable, "-B", sys.argv[0], "--inside", *sys.argv[1:]]
        sys.exit(subprocess.run(words).returncode)
    # Killed nodes leave their log buffers and metrics files behind. This file system disappears with the namespace.
    subprocess.run(["mount", "-t", "tmpfs", "none", "/dev/shm"], check=True)


def recreate(directory):
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir(parents=True)
