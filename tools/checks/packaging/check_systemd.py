"""check_systemd.py DIRECTORY: runs the Debian package that `cargo xtask dist` wrote there under a real systemd."""

import base64
import hmac
import json
import re
import shutil
import time

from machines import HOW_TO, Machine, blocks, check, guide, next_release, run_isolated, wait_until

MONITOR = "http://127.0.0.1:9190"
UNITS = ["lockstep", "lockstep-monitor", "lockstep-feed"]
CONFIG = "/etc/lockstep/venue.toml"
GATEWAY, GATEWAY_CONFIG, GATEWAY_MONITOR = "lockstep-gateway", "/etc/lockstep-gateway/gateway.toml", "http://127.0.0.1:9290"
# A client of the gateway that logs in once, sends heartbeats, and closes when the gateway does.
CLIENT = r"""
exec 3<>/dev/tcp/127.0.0.1/9002
printf '\x00\x2fL%-6s%-10s%10s%20s' BETA01 "$LOCKSTEP_PASSWORD" '' 0 >&3
{ while printf '\x00\x01R' >&3; do sleep 1; done & cat <&3; kill $!; } >/dev/null 2>&1 &
"""
# Everything that a sandbox could break. Under `local`, the log buffer holds acknowledged orders.
DEMANDING = f"""
sed -i -e 's/^policy = .*/policy = "local"/' -e 's/^.network.$/&\\ndriver = "io_uring"/' {CONFIG}
cat >>{CONFIG} <<END
[memory]
lock = true
[[thread]]
core = 0
nice = -1
idle = "park"
agents = ["order_entry", "sequencer", "consensus", "engine", "journal", "stream"]
END
systemctl restart lockstep
"""
# For a host on which even root cannot raise resource limits.
CAPABILITIES_FOR_LIMITS = """
mkdir /etc/systemd/system/lockstep.service.d
printf '[Service]\\nCapabilityBoundingSet=%s\\nAmbientCapabilities=%s\\n' CAP_IPC_LOCK{,} CAP_SYS_NICE{,} \\
    >/etc/systemd/system/lockstep.service.d/limits.conf
systemctl daemon-reload
"""
# A release that passes the checks of `admin restart`, and never starts.
HANGS = """
printf '%s\\n' '#!/bin/sh' 'case "$*" in --version | *--check-config*) exec lockstep "$@" ;; esac' 'sleep 3600' >/usr/local/bin/hangs
chmod 755 /usr/local/bin/hangs
"""
# The active binary, which claims to be two minor releases ahead.
SKIPS = r"""
next=$(lockstep --version | awk '{ split($2, number, "."); print number[1] "." number[2] + 2 ".0" }')
cp /usr/bin/lockstep /usr/local/bin/real
printf '%s\n' '#!/bin/sh' "[ \"\$1\" != --version ] || exec echo lockstep $next" 'exec /usr/local/bin/real "$@"' >skips
chmod 755 skips
"""


def boot(scratch, number, deb):
    machine = Machine(scratch, number)
    machine.start(systemd=True)
    machine.receive(deb)
    machine.run(*guide("Install the package"))
    return machine


def unit(machine, name, service="lockstep"):
    return machine.run(f"systemctl show --value --property={name} {service}")


def executable(machine, service="lockstep"):
    accepting = re.match(r"process (\d+) accepts", unit(machine, "StatusText", service))
    return machine.run(f"readlink /proc/{accepting[1] if accepting else unit(machine, 'MainPID', service)}/exe")


def signal_and_await_restart(machine, signal):
    """Enters an order, and checks that it survives the restart that the signal causes."""
    restarts = int(unit(machine, "NRestarts"))
    price = f"{50 + restarts}.17"
    machine.rest_order(price)
    machine.run(f"systemctl kill --kill-whom=main --signal={signal} lockstep")
    wait_until("the node is restarted", lambda: int(unit(machine, "NRestarts")) > restarts and unit(machine, "ActiveState") == "active")
    assert price in machine.admin("show book AAPL")


def check_start(machine):
    with check("the guide's commands give a trading venue, its console and its JSON feed"):
        assert unit(machine, "ActiveState") == "inactive"
        start, order = guide("Start a single node")
        machine.initialise(start)
        machine.run(order, password=machine.passwords["ALFA01"])
        machine.rest_order(100)
        assert "executed" in machine.order("BETA01", "sell 10 AAPL 100").lower()
        machine.run(*guide("Serve JSON market data"))
        wait_until("the feed has the instruments", lambda: "AAPL" in machine.get("http://127.0.0.1:9180/products"))
        wait_until("the monitor reports a leader", lambda: machine.get(f"{MONITOR}/leader"))
        assert "\nlockstep_up 1" in machine.get(f"{MONITOR}/metrics") and "<html" in machine.get(MONITOR)
        wait_until("the console has the sessions from the admin socket", lambda: "BETA01" in machine.get(f"{MONITOR}/api/state"))
        for service in UNITS:
            assert machine.run(f"stat -c %U /proc/{unit(machine, 'MainPID', service)}") == service
    with check("an operator's command is logged with her name"):
        grant, commands = guide("Give operators access")
        machine.run("useradd anna")
        assert not machine.succeeds("lockstep admin --socket /run/lockstep/admin.sock status", user="anna")
        machine.run(grant)
        machine.run(commands, user="anna")
        wait_until("the command is logged", lambda: "anna (uid" in machine.run("journalctl -u lockstep"))


def gateway_connections(machine):
    """The local addresses of the connections to the gateway, and of those to the node."""
    return [machine.run(f"ss -Htn state established dport = :{port} | awk '{{ print $3 }}' | sort").split() for port in [9002, 9001]]


def check_gateway_reload(machine):
    """Leaves the gateway running, with one client."""
    reload = f"systemctl reload {GATEWAY}"
    with check("the gateway serves as its own user, which cannot read the node's files"):
        # The client must outlast a restart of the node on a loaded host.
        machine.run(f"""sed -i 's/^.gateway.$/&\\nstale_after = "10s"\\ngrace = "2m"/' {GATEWAY_CONFIG}""")
        machine.run(guide("Start the gateway service")[0])
        wait_until("it has a leader", lambda: machine.get(f"{GATEWAY_MONITOR}/ready"))
        assert machine.run(f"stat -c %U /proc/{unit(machine, 'MainPID', GATEWAY)}") == GATEWAY
        assert "denied" in machine.run(f"cat {CONFIG}", user=GATEWAY, code=1)
        machine.run(CLIENT, password=machine.passwords["BETA01"])
        wait_until("the client is logged in", lambda: "\nlockstep_gateway_sessions_logged_in 1" in machine.get(f"{GATEWAY_MONITOR}/metrics"))
    with check("a reload moves the gateway's connections to a new main process, which feeds the watchdog"):
        before, pids = gateway_connections(machine), [unit(machine, "MainPID", GATEWAY)]
        for _ in range(2):
            machine.run(reload)
            pids.append(unit(machine, "MainPID", GATEWAY))
        time.sleep(int(unit(machine, "WatchdogUSec", GATEWAY).removesuffix("s")) + 5)
        assert len(set(pids)) == 3 and all(before) and gateway_connections(machine) == before
        assert (unit(machine, "MainPID", GATEWAY), unit(machine, "NRestarts", GATEWAY)) == (pids[-1], "0")
        assert machine.get(f"{GATEWAY_MONITOR}/ready")
    with check("a reload with an invalid configuration fails, and the gateway continues"):
        machine.run(f"echo 'speed = 1' >>{GATEWAY_CONFIG}")
        assert not machine.succeeds(reload)
        machine.run(f"sed -i '$d' {GATEWAY_CONFIG}")
        assert (unit(machine, "MainPID", GATEWAY), unit(machine, "ActiveState", GATEWAY)) == (pids[-1], "active")


def check_fix(machine):
    def log_on(number):
        body = (f"35=A|34={number}|49=ALFA01|52={time.strftime('%Y%m%d-%H:%M:%S', time.gmtime())}|56=LOCKSTEP|98=0|108=30|"
                f"554={machine.passwords['ALFA01']}|")
        logon = f"8=FIX.4.4|9={len(body)}|{body}".replace("|", "\x01")
        logon += f"10={sum(logon.encode()) % 256:03}\x01"
        return f"exec 3<>/dev/tcp/127.0.0.1/9878; printf %s '{logon}' >&3; head -c 30 <&3"

    with check("the FIX translator logs a client on in its sandbox, and keeps its state over a restart"):
        machine.run("systemctl enable --now lockstep-fix")
        assert machine.run(f"stat -c %U /proc/{unit(machine, 'MainPID', 'lockstep-fix')}") == "lockstep-fix"
        assert "denied" in machine.run(f"cat {GATEWAY_CONFIG}", user="lockstep-fix", code=1)
        for number in [1, 2]:
            assert "35=A" in machine.run(log_on(number))
            machine.run("systemctl restart lockstep-fix")
    with check("a reload keeps a FIX client at the draining process, and the upgraded translator stops cleanly"):
        status = machine.run(f"{log_on(3)}; systemctl reload lockstep-fix; lockstep fix status")
        assert re.search(rf"{unit(machine, 'MainPID', 'lockstep-fix')} .* draining +1", status) and "ALFA01" in status, status
        machine.run("systemctl disable --now lockstep-fix")
        assert unit(machine, "Result", "lockstep-fix") == "success"


def check_gateway_end(machine):
    # Regression: systemd does not wait for a main process that it has not started, and killed it right after SIGTERM.
    with check("the client is still connected, and an upgraded gateway stops cleanly"):
        assert len(gateway_connections(machine)[0]) == 1
        machine.run(f"systemctl stop {GATEWAY}")
        assert (unit(machine, "ActiveState", GATEWAY), unit(machine, "Result", GATEWAY)) == ("inactive", "success")
        assert "SIGKILL" not in machine.run(f"journalctl --sync; journalctl -u {GATEWAY}")
        wait_until("the stop is logged", lambda: "stopped cleanly" in machine.run(f"journalctl -u {GATEWAY}"))
    with check("systemd restarts a gateway that dies after an upgrade"):
        machine.run(f"systemctl start {GATEWAY}; systemctl reload {GATEWAY}")
        machine.run(f"kill -KILL {unit(machine, 'MainPID', GATEWAY)}")
        wait_until("it is restarted", lambda: (unit(machine, "NRestarts", GATEWAY), unit(machine, "ActiveState", GATEWAY)) == ("1", "active"))
    with check("a new gateway binary that dies on probation is replaced by the previous one, which systemd does not notice"):
        old, main = executable(machine, GATEWAY), unit(machine, "MainPID", GATEWAY)
        machine.run(f"/usr/lib/lockstep/latest gateway upgrade --config {GATEWAY_CONFIG} >handover.log 2>&1 &")
        wait_until("it has taken over", lambda: f"old_pid={main} " in machine.run(f"journalctl -u {GATEWAY}"))
        machine.run(f"kill -KILL $(cat /proc/{main}/task/*/children)")
        wait_until("the command reports that", lambda: "the previous binary runs again" in machine.run("cat handover.log"))
        wait_until("it serves", lambda: machine.get(f"{GATEWAY_MONITOR}/ready"))
        assert [unit(machine, name, GATEWAY) for name in ["MainPID", "NRestarts"]] == [main, "1"] and executable(machine, GATEWAY) == old
    machine.run(f"systemctl disable --now {GATEWAY} {GATEWAY}-monitor")


def check_sandbox(machine):
    with check("the JSON feed writes its state file"):
        wait_until("the file exists", lambda: machine.succeeds("test -s /var/lib/lockstep-feed/state"))
    with check("only the node can write to shared memory, and no service to a temporary directory"):
        for service in UNITS:
            root = f"/proc/{unit(machine, 'MainPID', service)}/root"
            writable = [path for path in ["/dev/shm", "/tmp", "/var/tmp"] if machine.succeeds(f"touch {root}{path}/probe")]
            assert writable == (["/dev/shm"] if service == "lockstep" else []), (service, writable)
    with check("io_uring, mlock, pinning and nice work in the sandbox"):
        assert (unit(machine, "LimitMEMLOCK"), unit(machine, "LimitNICE")) == ("infinity", "40")
        if not machine.succeeds("ulimit -l unlimited; ulimit -e 40"):
            print("this host lacks CAP_SYS_RESOURCE, so capabilities stand in for LimitMEMLOCK and LimitNICE")
            machine.run(CAPABILITIES_FOR_LIMITS)
        machine.run(DEMANDING)
        process = f"/proc/{unit(machine, 'MainPID')}"
        assert "io_uring" in machine.run(f"ls -l {process}/fd")
        assert re.search(r"VmLck:\s+[1-9]", machine.run(f"cat {process}/status"))
        assert re.search(r"(?m)^Cpus_allowed_list:\s+0$", machine.run(f"cat {process}/task/*/status"))
        assert "-1" in machine.run(f"ps -L -o nice= -p {process[6:]}").split()
    with check("the log buffer outlives the service"):
        machine.rest_order("70.17")
        machine.run("systemctl kill --kill-whom=main --signal=KILL lockstep; systemctl stop lockstep")
        assert "the next start recovers it" in machine.run("lockstep journal buffers", user="lockstep")
        assert "\nlockstep_up 0" in machine.get(f"{MONITOR}/metrics")
        machine.run("systemctl start lockstep")
        assert "70.17" in machine.admin("show book AAPL")


def check_upgrade(machine, newer):
    install, activate, rollback = guide("Upgrade and roll back")
    old = executable(machine)
    rollback = rollback.replace("RELEASE", old.split("/")[-2])
    with check("an upgrade restarts nothing; kill -9 loses nothing and restarts the same release"):
        pids = [unit(machine, "MainPID", service) for service in UNITS]
        machine.receive(newer)
        machine.run(install)
        assert pids == [unit(machine, "MainPID", service) for service in UNITS]
        signal_and_await_restart(machine, "KILL")
        assert executable(machine) == old != machine.release("latest")
    with check("activate and rollback restart or reload all services, once"):
        for command, expected in [(activate, machine.release("latest")), (rollback, old)]:
            machine.run(command)
            others = {executable(machine, service) for service in [*UNITS[1:], GATEWAY, f"{GATEWAY}-monitor"]}
            assert {node_executable(machine), *others} == {expected}
            assert not re.search("restarting|upgrading", machine.run(command))


def node_executable(machine):
    return machine.run(f"readlink /proc/{json.loads(machine.admin('--json status'))['pid']}/exe")


def check_restart(machine):
    pid, restarts = unit(machine, "MainPID"), unit(machine, "NRestarts")
    old, watchdog = node_executable(machine), int(unit(machine, "WatchdogUSec").removesuffix("s"))
    with check("`admin restart` rolls back a binary that hangs for longer than the watchdog's timeout"):
        machine.run(HANGS)
        command = f"lockstep admin restart /usr/local/bin/hangs --allow-downtime --start-timeout {watchdog + 5}s"
        assert "runs again" in machine.run(command, code=1, user="lockstep")
        assert node_executable(machine) == old
    with check("`lockstep-release upgrade` activates nothing after a refusal or a dry run"):
        # The shadow begins after the back-out.
        machine.rest_order("60.17")
        assert "--allow-downtime" in machine.run("lockstep-release upgrade", code=1)
        assert "passed" in machine.run("lockstep-release upgrade --allow-downtime --duration 0s --dry-run")
        assert node_executable(machine) == machine.release("active") == old
    with check("`lockstep-release upgrade` changes the binary, which feeds the watchdog and is not restarted again"):
        # Regression: a lost terminal ended the script, and the link kept the old release although the node did not.
        machine.run("setsid lockstep-release upgrade --allow-downtime >upgrade.log 2>&1 & echo $! >upgrade.pid")
        wait_until("the shadow has passed", lambda: "passed" in machine.run("cat upgrade.log"))
        machine.run("kill -HUP -- -$(cat upgrade.pid)")
        wait_until("the script has ended", lambda: machine.attempt("pgrep -f '[l]ockstep-release upgrade'").returncode != 0)
        assert machine.release("active") == machine.release("latest")
        assert "passed" not in machine.run("lockstep-release upgrade")
        time.sleep(watchdog + 5)
        assert node_executable(machine) == machine.release("latest") == machine.release("active") != old
        assert [unit(machine, name) for name in ["MainPID", "NRestarts", "ActiveState"]] == [pid, restarts, "active"]
        machine.run(machine.rollback_to(old))
        assert node_executable(machine) == old and "70.17" in machine.admin("show book AAPL")
    with check("a release that was backed out does not run again without an upgrade"):
        assert "was backed out" in machine.run("lockstep-release activate", code=1)
        assert node_executable(machine) == old
        machine.run(machine.rollback_to(old))


def check_skipped_release(machine):
    active, pid = machine.release("active"), unit(machine, "MainPID")
    machine.run(f"{SKIPS}lockstep-release add skips")
    with check("a release is not skipped while services run"):
        for command in ["activate", "upgrade --allow-downtime"]:
            assert "cannot run beside" in machine.run(f"lockstep-release {command}", code=1)
        assert (machine.release("active"), unit(machine, "MainPID")) == (active, pid)
    with check("a release can be skipped while they are stopped"):
        services = " ".join(UNITS)
        machine.run(f"systemctl stop {services}; lockstep-release activate")
        assert machine.release("active") == machine.release("latest") != active
        machine.run(f"{machine.rollback_to(active)}systemctl start {services}")


def check_failures(machine):
    with check("SIGSTOP trips the watchdog"):
        assert "Watchdog timeout" not in machine.run("journalctl -u lockstep")
        signal_and_await_restart(machine, "STOP")
        assert "Watchdog timeout" in machine.run("journalctl -u lockstep")
    with check("an invalid configuration is not restarted"):
        machine.run(f"cp {CONFIG} good.toml; echo 'speed = 1' >>{CONFIG}")
        machine.run("systemctl restart lockstep", code=1)
        # A unit that waits for its restart is `activating`.
        wait_until("the unit has failed", lambda: unit(machine, "ActiveState") == "failed")
        assert (unit(machine, "ExecMainStatus"), unit(machine, "NRestarts")) == ("10", "0")
        machine.run(f"cat good.toml >{CONFIG}")
    with check("a rollback starts a node that has failed"):
        machine.run(machine.rollback_to(machine.release("active")))
        assert unit(machine, "ActiveState") == "active"
    with check("an option can be passed to one start"):
        machine.run(*guide("Pass an option to one start"))
        for count in [1, 0]:
            assert machine.run(f"cat /proc/{unit(machine, 'MainPID')}/cmdline").count("--accept-clock") == count
            machine.run("systemctl restart lockstep")
    with check("a reboot starts the services with the active release"):
        machine.reboot()
        wait_until("the node is ready", lambda: machine.get(f"{MONITOR}/leader"))
        assert executable(machine) != machine.release("latest") and "70.17" in machine.admin("show book AAPL")


def check_bypass(machine):
    with check("kernel bypass needs the drop-in, and works with it"):
        machine.run(f"""sed -i 's/^listen = "127.0.0.1:9001"/listen = "10.0.0.9:9001"\\nbypass = "required"/' {CONFIG}""")
        machine.run("systemctl restart lockstep", code=1)
        wait_until("the reason is logged", lambda: "CAP_BPF" in machine.run("journalctl -u lockstep"))
        machine.run(*guide("Permit kernel bypass"))
        assert "xdp" in machine.run("ip link show eth0")
    with check("the binary that `admin restart` starts has the capabilities for it"):
        machine.admin("restart /usr/lib/lockstep/latest --allow-downtime")
        assert node_executable(machine) == machine.release("latest") and "xdp" in machine.run("ip link show eth0")


def deploy(scratch, deb):
    """Runs deploy.md. Returns the nodes, the gateway's host, and the last block, which cancels the page's order."""
    page = iter(blocks((HOW_TO / "deploy.md").read_text()))

    def run(place, machines, directory=".", **options):
        script = next(page)
        assert script.startswith(f"# on {place}\n"), script
        return [machine.run(f"cd {directory}\n{script}", **options) for machine in machines]

    *nodes, gateway = hosts = [Machine(scratch, number) for number in [1, 2, 3, 257, 8]]
    first = nodes[0]
    with check("the deployment page starts three tuned voters and a standby"):
        for machine in hosts:
            machine.start(systemd=True)
            machine.receive(deb)
        run("every host", hosts)
        gateway.initialise(next(page))
        for number, machine in enumerate(nodes, 1):
            shutil.move(gateway.work / f"node-{number}", machine.work / "node")
        run("each node, in its directory", nodes, "node")
        for machine in nodes:
            park_threads(machine)
        run("each node", nodes)
        status = next(page)
        wait_until("all nodes are healthy", lambda: first.attempt(status).stdout.count(" healthy ") == len(nodes))
        assert "denied" in first.run("cat /etc/lockstep/cluster.key", user="lockstep-monitor", code=1)
    with check("the page's gateway takes an order, and its trading API serves the book and the key"):
        run("the gateway's host, in gateway-1", [gateway], "gateway-1")
        wait_until("the trading API has the products", lambda: "BTC-USD" in gateway.get("http://127.0.0.1:9181/products"))
        [issued] = run("node 1, in its directory", [first], "node")
        assert "only its files were checked" not in issued, issued
        [printed] = run("the gateway's host", [gateway], password=gateway.passwords["ALFA01"])
        assert "accepted" in printed, printed
        wait_until("the book has the order", lambda: "99000" in gateway.get("http://127.0.0.1:9181/products/BTC-USD/book"))
        assert '"USD"' in gateway.run(signed_request("/accounts", **dict(re.findall(r"(?m)^  (key|secret|passphrase) +(\S+)$", issued))))
    with check("the page's Prometheus scrapes every process, and a monitor needs the token"):
        run("the gateway's host, in monitoring", [gateway], "monitoring")
        query = "http://127.0.0.1:9090/api/v1/query?query="
        wait_until("all targets are up", lambda: '"6"]' in gateway.get(f"{query}sum(up)".replace("(", "%28").replace(")", "%29")))
        assert "LockstepNodeDown" in gateway.get("http://127.0.0.1:9090/api/v1/rules")
        console = f"http://{first.address}:9190/api/state"
        assert not gateway.get(console)
        wait_until("the console has its feed", lambda: '"feed":"live"' in gateway.get(f"--user any:$(cat monitoring/monitor.token) {console}"))
    undo = next(page)
    assert next(page, None) is None, "the page has a block that was not run"
    return nodes, gateway, undo


def park_threads(machine):
    """All machines share this host's cores, so none may spin."""
    machine.run(f"""grep -q '^idle = "spin"' {CONFIG}; sed -i 's/^idle = "spin"/idle = "park"/; /^nice = /d' {CONFIG}""")


def signed_request(path, key, secret, passphrase):
    now = str(int(time.time()))
    signature = base64.b64encode(hmac.digest(base64.b64decode(secret), f"{now}GET{path}".encode(), "sha256")).decode()
    headers = {"KEY": key, "SIGN": signature, "TIMESTAMP": now, "PASSPHRASE": passphrase}
    return f"curl --fail --silent http://127.0.0.1:9181{path} " + " ".join(f"-H 'CB-ACCESS-{name}: {value}'" for name, value in headers.items())


def check_cluster(scratch, deb):
    (first, *others), gateway, undo = deploy(scratch, deb)
    new = boot(scratch, 4, deb)
    with check("a feed refuses a host that `init` was not given"):
        # It closes the connection at once, where it would wait for a login.
        waits = f"exec 3<>/dev/tcp/{first.address}/9100; timeout 5 cat <&3 || [ $? != 124 ] || echo waits"
        assert ["waits" in machine.run(waits) for machine in [gateway, new]] == [True, False]
    with check("a further node joins with a copy of another one's files"):
        shutil.copytree(first.root / "etc/lockstep", new.work, dirs_exist_ok=True)
        # The copy has given it the mode of /etc/lockstep, with which only root could enter it.
        new.work.chmod(0o755)
        first.run("sudo -u lockstep lockstep cluster add >add.log 2>&1 &")
        printed = wait_until("the command is printed", lambda: re.search(r"lockstep join (\d.*)", first.run("cat add.log")))
        prepare, start = guide("Add or replace a node")[0].replace("ARGUMENTS", printed[1]).split("sudo systemctl")
        new.run(prepare)
        park_threads(new)
        new.run(f"sudo systemctl{start}")
        wait_until("it has the order", lambda: "99000" in new.attempt("lockstep admin show book BTC-USD", user="lockstep").stdout)
        console = f"--user any:$(cat /etc/lockstep/monitor.token) http://{new.address}:9190/api/state"
        wait_until("its console has its feed", lambda: '"feed":"live"' in new.get(console))
    with check("an added gateway needs no edit, and its monitor takes the site's token"):
        first.run("install -d -o lockstep added")
        printed = first.run(f"cd added; lockstep init --gateways {new.address}", user="lockstep")
        shutil.move(first.work / "added/gateway-2", new.work)
        for machine in [*others, new]:
            shutil.copy(first.root / "etc/lockstep/gateway-keys/gateway-2.key", machine.work)
            machine.run(re.search(r"`(sudo install .*gateway-2.key.*?)`", (HOW_TO / "gateway.md").read_text())[1])
        new.run("cd gateway-2\n" + printed.split("run in it:")[1])
        ready = f"--user any:$(cat monitoring/monitor.token) http://{new.address}:9291/ready"
        wait_until("it is ready", lambda: gateway.succeeds(f"curl --fail --silent {ready}"))
    with check("`doctor` fails if the unit may not write to the archive"):
        edit = 'sed \'s|^directory = "/var/lib/lockstep/archive"|directory = "/srv/copy"|\''
        first.run(f"install -d -o lockstep /srv/copy; {edit} {CONFIG} >/etc/lockstep/copy.toml")
        doctor = "lockstep doctor --config /etc/lockstep/copy.toml"
        assert "may not write to /srv/copy" in first.run(doctor, user="lockstep", code=1)
        drop_in = "/etc/systemd/system/lockstep.service.d"
        first.run(f"mkdir -p {drop_in}; printf '[Service]\\nReadWritePaths=/srv/copy\\n' >{drop_in}/copy.conf; systemctl daemon-reload")
        assert "can write to /srv/copy" in first.run(doctor, user="lockstep")
        first.run("sed -i s,/srv/copy,/var/log/lockstep/copy, /etc/lockstep/copy.toml")
        assert "can write to /var/log/lockstep/copy" in first.run(doctor, user="lockstep")
    with check("the page's last block undoes its test"):
        first.run(undo)
        assert "99000" not in first.admin("show book BTC-USD") and "100000" not in first.admin("show balances")
        # The next check trades against this order.
        first.admin("deposit ALFA 100000 USD --id 3")
        order = f"lockstep order --address {gateway.address}:9002 --user ALFA01 buy 0.5 BTC-USD 99000"
        gateway.run(order, password=gateway.passwords["ALFA01"])
    with check("a lost quorum does not trip the watchdog"):
        pid = unit(first, "MainPID")
        for machine in [*others, new]:
            machine.run("systemctl kill --kill-whom=main --signal=KILL lockstep; systemctl stop lockstep")
        time.sleep(2 * int(unit(first, "WatchdogUSec").removesuffix("s")))
        assert not first.get(f"http://{first.address}:9190/leader") and unit(first, "MainPID") == pid
        for machine in others:
            machine.run("systemctl start lockstep")
        first.admin("--timeout 60s deposit BETA 1 BTC --id 1")
        order = f"lockstep order --address {gateway.address}:9002 --timeout 60s --user BETA01 sell 0.1 BTC-USD 99000"
        assert "executed" in gateway.run(order, password=gateway.passwords["BETA01"])


def main(packages, scratch):
    [deb] = packages.glob("*.deb")
    machine = boot(scratch, 9, deb)
    check_start(machine)
    check_sandbox(machine)
    check_gateway_reload(machine)
    check_fix(machine)
    check_upgrade(machine, next_release(deb, scratch))
    check_gateway_end(machine)
    check_restart(machine)
    check_failures(machine)
    check_bypass(machine)
    check_skipped_release(machine)
    with check("removing the package stops the node cleanly"):
        pid = json.loads(machine.admin("--json status"))["pid"]
        machine.run(*guide("Remove"))
        wait_until("the stop is logged", lambda: "stopped cleanly" in machine.run(f"journalctl _PID={pid}"))
    check_cluster(scratch, deb)


if __name__ == "__main__":
    run_isolated(main)
