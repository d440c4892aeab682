"""Builds the image and runs the Compose file with Podman, in namespaces and a store of its own. Needs root.

Usage: check_podman.py BINARY DIRECTORY. It needs no registry: both base images are made from this host's programs, and
their `cargo` only copies BINARY.
"""

import json
import os
import re
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

from check_container import FILES, GUIDE, balances, run, wait_for

PROGRAMS = "sh cat chown cp mkdir mv od rm tee tr".split()
CARGO = "#!/bin/sh\nmkdir -p target/host/release && cp /prebuilt target/host/release/lockstep\n"


def import_base_images(binary, root):
    programs = [shutil.which(name) for name in PROGRAMS]
    for path in {*programs, *re.findall(r"\s(/\S+) \(", run("ldd", *programs))}:
        (root / path[1:]).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(path, root / path[1:])
    (root / "bin").symlink_to("usr/bin")
    (root / "tmp").mkdir()
    builder, base = re.findall(r"^FROM (\S+)", (FILES / "Dockerfile").read_text(), re.MULTILINE)

    def import_as(name):
        run("tar", "--create", "--file", f"{root}.tar", "--directory", root, ".")
        run("podman", "import", "--quiet", "--change", "ENV PATH=/usr/local/bin:/usr/bin", f"{root}.tar", f"docker.io/library/{name}")

    import_as(base)
    run("objcopy", "--strip-debug", binary, root / "prebuilt")
    (root / "usr/bin/cargo").write_text(CARGO)
    (root / "usr/bin/cargo").chmod(0o755)
    import_as(builder)


def compose(line, text=""):
    program = shutil.which("docker-compose", path=FILES.parents[2] / "target/tools/bin") or "docker-compose"
    words = shlex.split(re.sub("^(exec|run)", r"\1 -T", line), comments=True)
    return subprocess.run([program, *words], cwd=FILES, input=text, capture_output=True, text=True)


def succeed(line):
    result = compose(line)
    assert result.returncode == 0, f"{line}: {result.stdout}{result.stderr}"
    return result.stdout


def check():
    setup, up, *commands = re.findall(r"^docker compose (.*)", GUIDE.read_text().split("\n## Upgrade")[0], re.MULTILINE)
    password = re.search(r"ALFA01 +(\S+)", succeed(setup))[1]
    succeed(up)
    for command in commands:
        # An election can interrupt a command.
        wait_for(command, lambda: compose(command, password + "\n").returncode == 0)
    key = json.loads(succeed("exec node-1 lockstep admin issue-key CHECK --firm ALFA --json"))

    def await_venue(what):
        wait_for(f"the published trading API has the deposit {what}", lambda: balances("127.0.0.1:9181", key).get("USD") == 100000)
        wait_for(f"the order is open {what}", lambda: "BTC-USD" in compose("exec node-2 lockstep admin show orders ALFA01").stdout)

    await_venue("at first")
    [shadow] = re.findall(r"^docker (run .*)", GUIDE.read_text(), re.MULTILINE)
    report = run("podman", *shlex.split(shadow))
    assert "the running release loads this binary's snapshot" in report, report
    for node in ["node-1", "node-2", "node-3"]:
        succeed(f"kill {node}")
        succeed(f"up --detach --force-recreate {node}")
        wait_for(f"{node} has rejoined", lambda: compose(f"exec {node} lockstep cluster status").returncode == 0)
    await_venue("after each node was killed")
    succeed("down")
    succeed(up)
    await_venue("after down and up")
    print("the image builds, the guide's commands work, and the venue survives kills and `down`")


def main():
    binary, directory = (Path(argument).resolve() for argument in sys.argv[1:])
    if os.getpid() != 1:
        # The kernel removes all processes, mounts and devices when this process ends.
        os.execvp("unshare", ["unshare", "--net", "--pid", "--kill-child", "--mount-proc", sys.executable, "-B", *sys.argv])
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir(parents=True)
    for path in ["/run", "/dev/shm"]:
        run("mount", "-t", "tmpfs", "none", path)
    run("ip", "link", "set", "lo", "up")
    (directory / "storage.conf").write_text(f'[storage]\ndriver = "vfs"\ngraphroot = "{directory}/store"\nrunroot = "/run/store"\n')
    (directory / "containers.conf").write_text(f"""[containers]
default_ulimits = []
[network]
network_config_dir = "{directory}/networks"
[engine]
cgroup_manager = "cgroupfs"
events_logger = "file"
# crun refuses a host with both versions of cgroups.
runtime = "runc"
""")
    os.environ.update(CONTAINERS_STORAGE_CONF=str(directory / "storage.conf"), CONTAINERS_CONF=str(directory / "containers.conf"),
                      DOCKER_HOST="unix:///run/podman.sock")
    import_base_images(binary, directory / "base")
    run("podman", "build", "--pull-never", "--network=none", "--ignorefile", FILES / "Dockerfile.dockerignore",
        "--file", FILES / "Dockerfile", "--tag", "docker.io/library/lockstep", FILES.parents[2])
    subprocess.Popen(["podman", "system", "service", "--time=0", os.environ["DOCKER_HOST"]])
    wait_for("Podman listens", Path("/run/podman.sock").exists)
    try:
        check()
    except AssertionError:
        print(compose("logs --tail 15").stdout)
        raise
    finally:
        compose("down --volumes --timeout 0")


if __name__ == "__main__":
    main()
