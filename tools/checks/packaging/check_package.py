"""check_package.py DIRECTORY: checks the packages that `cargo xtask dist` wrote there, without a running systemd."""

import subprocess

from machines import Machine, check, guide, next_release, run_isolated, wait_until

UNITS = ("lockstep.service lockstep-monitor.service lockstep-feed.service lockstep-gateway.service lockstep-gateway-monitor.service "
         "lockstep-fix.service")


def verify_units(machine):
    # It exits with 0 after most warnings, such as an unknown key.
    output = machine.run(f"systemd-analyze verify {UNITS}")
    assert "lockstep" not in output, output


def serve(machine):
    """Starts the node as its unit would, and returns its process id."""
    pid = machine.run("setpriv --reuid=lockstep --regid=lockstep --init-groups lockstep serve >serve.log 2>&1 & echo $!")
    wait_until("the node listens", lambda: machine.run(f"kill -0 {pid}; cat serve.log").count("listening on"))
    return pid


def stop(machine, pid):
    machine.run(f"kill {pid}")
    wait_until("the node has stopped", lambda: not machine.succeeds(f"kill -0 {pid}"))


def check_upgrade(machine, newer, pid):
    install, activate, rollback = guide("Upgrade and roll back")
    first = machine.release("active")
    rollback = rollback.replace("RELEASE", first.split("/")[-2])
    with check("an upgrade leaves the running node and the active release alone"):
        machine.receive(newer)
        assert "not active yet" in machine.run(install)
        assert machine.run(f"readlink /proc/{pid}/exe") == first == machine.release("active") != machine.release("latest")
        machine.order("BETA01", "sell 10 AAPL 100")
    with check("a release that refuses the configuration is not activated"):
        machine.run("cp /etc/lockstep/venue.toml good.toml; echo 'speed = 1' >>/etc/lockstep/venue.toml")
        assert "nothing was changed" in machine.run(activate, code=10)
        assert machine.release("active") == first
        machine.run("cat good.toml >/etc/lockstep/venue.toml")
    with check("activate and rollback can be repeated, and keep both binaries"):
        assert "name the release" in machine.run("lockstep-release rollback", code=2)
        assert "no release 0.0.1" in machine.run("lockstep-release rollback 0.0.1", code=1)
        machine.run(activate * 2)
        assert (machine.release("active"), machine.release("other")) == (machine.release("latest"), first)
        machine.run(rollback * 2)
        assert machine.run("readlink /usr/bin/lockstep") == first != machine.release("latest")


def check_debian_package(machine, deb, scratch):
    with check("the package installs, and systemd-analyze accepts its units"):
        machine.receive(deb)
        machine.run(*guide("Install the package"))
        verify_units(machine)
        machine.run("cd /usr/share; ls man/man1/lockstep-admin-halt.1.gz lockstep/{dashboard.json,alerts.yml} doc/lockstep/how-to/install.md"
                    " zsh/vendor-completions/_lockstep fish/vendor_completions.d/lockstep.fish")
        machine.run("zgrep 'GNU LESSER GENERAL PUBLIC LICENSE' /usr/share/doc/lockstep/third-party-licenses.txt*")
        assert "journal" in machine.run("set +u; . /usr/share/bash-completion/completions/lockstep; COMP_WORDS=(lockstep jou); COMP_CWORD=1;"
                                        "_lockstep lockstep jou lockstep; echo $COMPREPLY")
    with check("the node trades as its own user, and the monitor's user can only view"):
        start, order = guide("Start a single node")
        machine.initialise(start.split("sudo systemctl")[0])
        pid = serve(machine)
        machine.run(order, password=machine.passwords["ALFA01"])
        machine.rest_order(100)
        machine.run("lockstep admin status", user="lockstep-monitor")
        machine.run("lockstep admin halt AAPL", user="lockstep-monitor", code=25)
        assert "denied" in machine.run("cat /var/lib/lockstep/journal/journal.meta", user="lockstep-monitor", code=1)
    check_upgrade(machine, next_release(deb, scratch), pid)
    with check("remove and purge keep the data and the configuration"):
        stop(machine, pid)
        before = machine.fingerprint()
        assert ".segment" in before and "venue.toml" in before
        for command in [*guide("Remove"), "dpkg --purge lockstep"]:
            machine.run(command)
            machine.run("test ! -e /usr/lib/lockstep -a ! -L /usr/bin/lockstep")
            assert machine.fingerprint() == before


def check_tarball(machine, tarball):
    with check("the tarball installs, and continues the same venue"):
        machine.receive(tarball)
        machine.run(*guide("Install the tarball"))
        verify_units(machine)
        pid = serve(machine)
        assert machine.run(f"readlink /proc/{pid}/exe").startswith("/usr/local/")
        assert "90" in machine.admin("show book AAPL").split()
        stop(machine, pid)
    with check("a binary that was installed by hand stays available for a rollback"):
        machine.run("cp /usr/local/bin/lockstep manual; echo manual >>manual; cp --remove-destination manual /usr/local/bin/lockstep")
        machine.run("lockstep-release activate; lockstep-release rollback ./manual; cmp manual /usr/local/bin/lockstep")


def main(packages, scratch):
    [deb], [tarball] = packages.glob("*.deb"), packages.glob("*.tar.gz")
    subprocess.run(["sha256sum", "--check", "SHA256SUMS"], cwd=packages, check=True)
    lintian = subprocess.Popen(["lintian", "--allow-root", "--fail-on", "error,warning", deb])
    machine = Machine(scratch, 1)
    machine.start(systemd=False)
    check_debian_package(machine, deb, scratch)
    check_tarball(machine, tarball)
    with check("lintian reports no error and no warning"):
        assert lintian.wait() == 0


if __name__ == "__main__":
    run_isolated(main)
