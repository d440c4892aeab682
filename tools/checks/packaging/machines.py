"""Throwaway machines for the checks of the packages, and the commands of their guides in docs/how-to.

A machine is a systemd-nspawn container on an overlay of this host's root, so nothing that it does reaches the host. Its data
directory is on the host's disk, because the policy `durable` refuses memory. Needs root.
"""

import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
from contextlib import contextmanager
from pathlib import Path

HOW_TO = Path(__file__).resolve().parents[3] / "docs/how-to"
GUIDES = [HOW_TO / name for name in ("install.md", "service.md", "bypass.md")]
TIMEOUT_SECONDS = 180
# A directory that every user of a machine may enter.
WORK = "/srv/check"
PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
# The host need not have sudo.
SUDO = '#!/bin/sh\nif [ "$1" = -u ]; then user=$2; shift 2; exec runuser -u "$user" -- "$@"; fi\nexec "$@"\n'
# systemd-nspawn mounts /sys before it enters the network namespace, so /sys has the wrong NICs.
OWN_SYSFS = "mkdir /run/sysfs; mount -t sysfs -o ro sysfs /run/sysfs; for part in class devices; do mount --bind /run/sysfs/$part /sys/$part; done"
# The host's services and policies, and hooks that only cost time.
REMOVED = ["etc/systemd/system", "etc/apt/apt.conf.d", "etc/apt/sources.list", "etc/apt/sources.list.d", "etc/dpkg/dpkg.cfg.d",
           "etc/fstab", "usr/sbin/policy-rc.d", "var/lib/man-db/auto-update", "etc/machine-id"]


def blocks(text):
    return re.findall(r"```sh\n(.*?)```", text, re.DOTALL)


def guide(heading):
    """The `sh` blocks of one section of the guides."""
    return blocks("".join(path.read_text() for path in GUIDES).split(f"\n## {heading}\n")[1].split("\n## ")[0])


def host(*command):
    subprocess.run([str(word) for word in command], check=True)


def wait_until(what, condition):
    """Returns the first true value of the condition."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not (value := condition()):
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(0.2)
    return value


@contextmanager
def check(title):
    began = time.monotonic()
    yield
    print(f"ok: {title} ({time.monotonic() - began:.0f} s)", flush=True)


def run_isolated(main):
    """Calls `main(packages, scratch)` in namespaces whose processes, mounts and links end with it."""
    packages = Path(sys.argv[1]).resolve()
    if os.getpid() == 1:
        return isolated(main, packages, Path(sys.argv[2]), Path(sys.argv[3]))
    assert os.geteuid() == 0, "this check needs root"
    hierarchy = next(path for path in map(Path, ["/sys/fs/cgroup/unified", "/sys/fs/cgroup"]) if (path / "cgroup.procs").exists())
    own = re.search(r"^0::/(.*)", Path("/proc/self/cgroup").read_text(), re.MULTILINE)[1]
    cgroup = Path(tempfile.mkdtemp(prefix="lockstep-check-", dir=hierarchy / own))
    cgroup.chmod(0o755)
    try:
        with tempfile.TemporaryDirectory(dir=packages.parent) as scratch:
            unshare = ["unshare", "--mount", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"]
            sys.exit(subprocess.run([*unshare, sys.executable, "-B", sys.argv[0], packages, scratch, cgroup]).returncode)
    finally:
        for directory, _, _ in os.walk(cgroup, topdown=False):
            os.rmdir(directory)


def isolated(main, packages, scratch, cgroup):
    # systemd-nspawn gives its containers the kind of hierarchy that it finds.
    if "/unified/" in str(cgroup):
        host("mount", "--bind", "/sys/fs/cgroup/unified", "/sys/fs/cgroup")
    Machine.cgroup = Path(str(cgroup).replace("/unified/", "/"))
    host("mount", "-t", "tmpfs", "tmpfs", "/run")
    host("ip", "link", "add", "switch", "up", "type", "bridge")
    main(packages, scratch)


def next_release(deb, scratch):
    """Builds a later version of the package, whose binary has another hash."""
    tree, newer = scratch / "next", scratch / "lockstep_next.deb"
    host("dpkg-deb", "--raw-extract", deb, tree)
    with open(tree / "usr/lib/lockstep/lockstep", "ab") as binary:
        binary.write(b"next")
    control = tree / "DEBIAN/control"
    control.write_text(re.sub(r"(?m)^Version: ", "Version: 1:", control.read_text()))
    subprocess.run(["dpkg-deb", "-Znone", "--build", tree, newer], check=True, stdout=subprocess.DEVNULL)
    return newer


class Machine:
    """A container with the address 10.0.0.NUMBER, which continues with 10.0.1.0 for 256."""

    cgroup = None

    def __init__(self, scratch, number):
        self.name = f"machine{number}"
        self.address = f"10.0.{number // 256}.{number % 256}"
        self.directory = scratch / self.name
        self.root, self.data, layers = (self.directory / name for name in ["root", "data", "layers"])
        self.work = self.root / WORK[1:]
        self.passwords = {}
        self.nspawn = self.pid = None
        for directory in [self.root, self.data, layers, self.cgroup / self.name]:
            directory.mkdir(parents=True)
        host("mount", "-t", "tmpfs", "tmpfs", layers)
        for name in ["upper", "work"]:
            (layers / name).mkdir()
        host("mount", "-t", "overlay", "overlay", "-o", f"lowerdir=/,upperdir={layers}/upper,workdir={layers}/work", self.root)
        host("rm", "-rf", *(self.root / path for path in REMOVED))
        for directory in [self.work, *(self.root / path for path in ["etc/systemd/system", "etc/apt/apt.conf.d"])]:
            directory.mkdir(parents=True)
        (self.root / "etc/machine-id").write_text(f"{number:032x}\n")
        (self.root / "usr/local/bin/sudo").write_text(SUDO)
        (self.root / "usr/local/bin/sudo").chmod(0o755)
        host("ip", "netns", "add", self.name)
        host("ip", "link", "add", self.name, "up", "master", "switch", "type", "veth", "peer", "name", "eth0", "netns", self.name)
        for command in [f"address add {self.address}/16 dev eth0", "link set eth0 up", "link set lo up"]:
            host("ip", "-n", self.name, *command.split())

    def start(self, systemd):
        """Boots systemd, or else starts only a process that keeps the container alive."""
        nspawn = ["systemd-nspawn", "--quiet", "--register=no", "--keep-unit", "--link-journal=no", "--console=pipe",
                  "--resolv-conf=off", "--timezone=off", f"--directory={self.root}", f"--machine={self.name}",
                  f"--network-namespace-path=/run/netns/{self.name}", f"--bind={self.data}:/var/lib/lockstep",
                  "--capability=CAP_IPC_LOCK,CAP_BPF,CAP_NET_ADMIN", "--system-call-filter=bpf",
                  *(["--boot"] if systemd else ["--as-pid2", "sleep", "infinity"])]
        cgroup = Path(tempfile.mkdtemp(dir=self.cgroup / self.name))
        cgroup.chmod(0o755)
        self.nspawn = subprocess.Popen(nspawn, stdin=subprocess.DEVNULL, preexec_fn=lambda: (cgroup / "cgroup.procs").write_text("0"))
        self.pid = wait_until("the container runs", lambda: self._init(cgroup))
        if systemd:
            wait_until("systemd has booted", lambda: self.succeeds("systemctl is-active multi-user.target"))
            self.run(OWN_SYSFS)

    def _init(self, cgroup):
        assert self.nspawn.poll() is None, "systemd-nspawn has failed"
        for procs in cgroup.glob("payload/**/cgroup.procs"):
            for pid in procs.read_text().split():
                try:
                    # A child of systemd has the same name until it executes its program.
                    if re.search(r"(?ms)^Name:\t(systemd$.*^NSpid:[^\n]*\t1|sleep)$", Path(f"/proc/{pid}/status").read_text()):
                        return pid
                except OSError:
                    continue

    def reboot(self):
        self.nspawn.terminate()
        self.nspawn.wait(TIMEOUT_SECONDS)
        self.start(systemd=True)

    def receive(self, package):
        """Puts a package into the working directory, in place of the previous one."""
        for old in self.work.glob("*.deb"):
            old.unlink()
        shutil.copy(package, self.work)

    def attempt(self, script, user="root", password=""):
        shell = ["runuser", "-u", user, "--", "bash", "-euo", "pipefail", "-c", f"cd {WORK}\n{script}"]
        environment = {"PATH": PATH, "LOCKSTEP_PASSWORD": password, "DEBIAN_FRONTEND": "noninteractive"}
        return subprocess.run(["nsenter", "--all", "--target", self.pid, *shell], env=environment, text=True, timeout=TIMEOUT_SECONDS,
                              stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)

    def succeeds(self, script, **options):
        return self.attempt(script, **options).returncode == 0

    def run(self, script, code=0, **options):
        """Returns the output of a shell script, which must exit with `code`."""
        result = self.attempt(script, **options)
        if result.returncode != code:
            log = self.attempt("journalctl --no-pager -n 40 -u 'lockstep*' || tail -n 40 *.log").stdout
            raise AssertionError(f"{self.name}: exit code {result.returncode}, not {code}:\n{script}\n{result.stdout}\n{log}")
        return result.stdout.strip()

    def initialise(self, script):
        """Runs a script with `lockstep init`, and keeps the passwords that it prints."""
        self.passwords = dict(re.findall(r"(?m)^  ([A-Z]{4}01)  (\w+)$", self.run(script)))
        assert len(self.passwords) == 2

    def admin(self, arguments):
        return self.run(f"lockstep admin {arguments}", user="lockstep")

    def order(self, user, arguments):
        return self.run(f"lockstep order --user {user} {arguments}", user="lockstep", password=self.passwords[user])

    def rest_order(self, price):
        """Enters a buy order that stays in the book."""
        self.admin("define session --user ALFA01 --cancel-on-disconnect=false")
        self.order("ALFA01", f"buy 100 AAPL {price}")

    def get(self, url):
        """The body, or nothing if the request fails."""
        result = self.attempt(f"curl --fail --silent --max-time 10 {url}")
        return result.stdout if result.returncode == 0 else ""

    def release(self, name):
        """The path of the active or the latest binary, or of the first other one."""
        return re.search(rf"(?m)^{name} .* (\S+)$", self.run("lockstep-release show"))[1]

    def rollback_to(self, path):
        """The command that goes to the release with this binary."""
        return f"lockstep-release rollback {path.split('/')[-2]}\n"

    def fingerprint(self):
        """Owner, mode and hash of the venue's data and configuration."""
        files = "find /var/lib/lockstep /etc/lockstep"
        return self.run(f"{{ {files} -printf '%p %u %m\\n'; {files} -type f -exec cksum {{}} +; }} | sort")
