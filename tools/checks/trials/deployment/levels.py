"""Samples memory, open files and disk space, and checks that they level off. All values come from the kernel."""

import csv
import os
import re
from collections import Counter, defaultdict
from contextlib import suppress
from pathlib import Path
from statistics import median

from checker import check

MIB = 1 << 20
SEGMENT_BYTES = 64 * MIB
MEMORY, FILES, STREAM_FILES, DISK = "resident bytes", "open files", "open stream files", "bytes on disk"
#: The load fills no segment in the four days that a node keeps. So it needs the open one, the one before it, and the next.
SEGMENTS_MAX = 3
#: By kind, how far the last window may exceed the one before it, as a factor and an amount.
#: The disk follows the load of the retained days, and memory and files must not depend on the load at all.
#: A node keeps two files open for each stream that it has last replayed, and the trial's clients read six streams.
GROWTH_MAX = {MEMORY: (1, 4 * MIB), FILES: (1, 2), STREAM_FILES: (1, 12), DISK: (1.25, MIB)}
#: An attack adds connections for a moment, so only the lowest number of files shows a leak.
LEVEL = {MEMORY: median, FILES: min, STREAM_FILES: min, DISK: median}


def size(directory, pattern="*"):
    """The bytes of the matching files, and of all files in the matching directories."""
    total = 0
    for path in directory.glob(pattern):
        # A running node deletes old files, and the directories of old days.
        with suppress(FileNotFoundError):
            total += size(path) if path.is_dir() else path.stat().st_size
    return total


def open_files(pid):
    for descriptor in Path(f"/proc/{pid}/fd").iterdir():
        with suppress(FileNotFoundError):
            yield os.readlink(descriptor)


def sample(pids, nodes):
    """Returns the values by name and kind."""
    values = Counter()
    for name, pid in pids.items():
        values[name, MEMORY] = 1024 * int(re.search(r"VmRSS:\s*(\d+)", Path(f"/proc/{pid}/status").read_text())[1])
        for path in open_files(pid):
            values[name, STREAM_FILES if re.search(r"/data/(streams|feed)/", path) else FILES] += 1
    for node in nodes:
        name, data = node.directory.name, node.directory / "data"
        segments = len(list(data.glob("journal/*.segment")))
        check(segments <= SEGMENTS_MAX, f"the journal of {name} has {segments} segments")
        values[f"{name} snapshots", DISK] = size(data, "journal/*.snapshot")
        values[f"{name} streams", DISK] = size(data / "streams")
        values[f"{name} feed", DISK] = size(data / "feed")
    return values


def write(samples, path):
    with open(path, "w", newline="") as file:
        csv.writer(file).writerows([[" ".join(key) for key in samples[0]], *([it[key] for key in samples[0]] for it in samples)])


def levels(samples):
    """The level of each value in the second and in the last third of the samples. Buffers and caches may fill in the first."""
    third = len(samples) // 3
    windows = samples[-2 * third:-third], samples[-third:]
    return {key: [LEVEL[key[1]](it[key] for it in window) for window in windows] for key in samples[0]}


def check_levels(samples):
    growing = []
    for (name, kind), (earlier, last) in levels(samples).items():
        factor, amount = GROWTH_MAX[kind]
        if last > earlier * factor + amount:
            growing.append(f"{kind} of {name}: {earlier:.0f}, then {last:.0f}")
    check(not growing, f"these values have not levelled off: {'; '.join(growing)}")


def describe(samples):
    """One line for each process and directory."""
    parts = defaultdict(list)
    for (name, kind), (earlier, last) in levels(samples).items():
        is_count = kind in (FILES, STREAM_FILES)
        parts[name].append(f"{earlier} and {last} {kind}" if is_count else f"{earlier / MIB:.1f} and {last / MIB:.1f} MiB")
    return [f"{name}: {', '.join(texts)}" for name, texts in parts.items()]
