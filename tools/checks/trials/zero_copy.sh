#!/bin/bash
# Tests AF_XDP zero copy in a QEMU guest whose two emulated NICs are connected back to back.
#
#     zero_copy.sh BINARY igb|virtio park|poll DIRECTORY
#
# BINARY is a static lockstep. With `park` the node's thread sleeps, and with `poll` it spins and polls the NIC.
# DIRECTORY caches the kernel, which is only unpacked, never installed.
# It needs Debian, QEMU 8 or later, busybox-static, cpio and iproute2, but no KVM.
#
# The latencies are in emulated time. They reveal stalls, but do not predict the gain on a physical NIC.
set -euo pipefail

binary=$(realpath "$1") mode=$3 work=${4:?usage: zero_copy.sh BINARY igb|virtio park|poll DIRECTORY}
case $2 in
    igb) module=igb device=igb ;;
    # Zero copy needs the DMA API, which virtio uses only with iommu_platform. The rest makes it send in guest time.
    virtio) module=virtio_net device=virtio-net-pci,disable-legacy=on,iommu_platform=on,ioeventfd=off,tx=timer,x-txtimer=1000 ;;
    *) echo "unknown NIC $2: use igb or virtio" >&2; exit 2 ;;
esac
case $mode in
    park) idle=park busy_poll=0s defer='0 0' ;;
    poll) idle=spin busy_poll=50us defer='2 200000' ;;
    *) echo "unknown mode $mode: use park or poll" >&2; exit 2 ;;
esac
mkdir -p "$work"
cd "$work"

# igb has zero copy since Linux 6.14. apt gets its own sources and lists, so the host's are unchanged.
if [ ! -d kernel ]; then
    rm -rf download
    mkdir -p download/lists/partial
    (
        cd download
        echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg]" \
            "http://deb.debian.org/debian trixie-backports main" > sources.list
        apt=(-q -o "Dir::Etc::sourcelist=$PWD/sources.list" -o Dir::Etc::sourceparts=-
            -o "Dir::State::lists=$PWD/lists" -o "Dir::Cache=$PWD" -o "APT::Sandbox::User=$(id -un)")
        apt-get "${apt[@]}" update
        release=$(apt-cache "${apt[@]}" depends linux-image-amd64 | sed -n 's/.*Depends: linux-image-//p')
        apt-get "${apt[@]}" download "linux-binary-$release" "linux-modules-$release"
        for package in *.deb; do dpkg-deb -x "$package" .; done
    )
    mv download/usr/lib/modules/* kernel
    rm -r download
fi

rm -rf root
mkdir -p root/{bin,modules,proc,sys,dev,tmp}
cp "$binary" root/bin/lockstep
# BusyBox's ip cannot handle network namespaces.
for tool in busybox ip; do
    path=$(PATH=$PATH:/usr/sbin command -v $tool)
    cp "$path" root/bin
    for library in $(ldd "$path" 2> /dev/null | grep -o '/[^ ]*'); do cp --parents "$library" root; done
done
# Adds a module after those that it depends on.
add_module() {
    xz -dc "$(find kernel -name "${1//[-_]/[-_]}.ko.xz")" > "root/modules/$1"
    for other in $(tr '\0' '\n' < "root/modules/$1" | sed -n 's/^depends=//p' | tr , ' '); do add_module "$other"; done
    echo "/modules/$1" >> root/modules/order
}
add_module $module

cat > root/venue.toml << END
data.directory = "/tmp/data"
acknowledge.policy = "local"
firm = [{ id = 1, code = "ALFA" }]
instrument = [{ id = 1, symbol = "LKST", tick_size = "0.01" }]
[[session]]
id = 1
user = "ALFA01"
firm = "ALFA"
password_argon2id = "$(echo password01 | "$binary" admin hash-password)"
[[thread]]
agents = ["order_entry", "sequencer", "consensus", "journal", "engine", "stream"]
idle = "$idle"
core = 1
[network]
listen = "10.77.0.1:9001"
bypass = "required"
busy_poll = "$busy_poll"
END
echo "$defer" > root/defer

cat > root/init << 'END'
#!/bin/busybox sh
busybox mount -t proc proc /proc
busybox --install -s /bin
mount -t sysfs sysfs /sys
mount -t devtmpfs devtmpfs /dev
mkdir -p /dev/shm /run
ulimit -n 65536
export PATH=/bin TERM=dumb
alias ip=/bin/ip
fail() { echo "FAILED: $*"; failed=yes; }
for module in $(awk '!seen[$0]++' /modules/order); do insmod $module; done
echo "Linux $(uname -r)"

receive_interrupts() { awk '/eth0-rx|virtio0-input/ { sum += $2 + $3 } END { print sum }' /proc/interrupts; }
polled_packets() {
    awk '/^TcpExt/ { if (at) print $at; else for (i = 1; i <= NF; i++) if ($i == "BusyPollRxPackets") at = i }' /proc/net/netstat
}
# Sends 1,200 requests, and sets p99 in whole µs.
measure() {
    echo "== $1"
    before=$(receive_interrupts)
    ip netns exec client lockstep bench order --address 10.77.0.1:9001 --login ALFA01:password01 \
        --rate 1000 --warm-up 200ms --duration 1s --core 0 > /tmp/client 2>&1
    interrupts=$(($(receive_interrupts) - before))
    p99=$(awk '$1 == "all" { print int($6) }' /tmp/client)
    grep -E '^(µs|all|verdict)' /tmp/client
    echo "receive interrupts: $interrupts"
    # The client shares its core with the interrupts, so it may be late. Any other reason is a failure.
    grep -qE "^verdict: (ok|INVALID: the generator's p99 send delay[^;]*)$" /tmp/client || fail "$(cat /tmp/client)"
}
counter() { lockstep admin show bypass --json | sed -n "s/.*\"$1\":\([a-z0-9]*\).*/\1/p"; }

ip netns add client
ip link set eth1 netns client
ip -n client address add 10.77.0.2/24 dev eth1
ip -n client link set eth1 up
ip address add 10.77.0.1/24 dev eth0
ip link set eth0 up
ip link set lo up
read -r irqs timeout < /defer
echo "$irqs" > /sys/class/net/eth0/napi_defer_hard_irqs || fail "sysfs"
echo "$timeout" > /sys/class/net/eth0/gro_flush_timeout || fail "sysfs"
lockstep format
lockstep serve 2> /tmp/events &
node=$!
until lockstep admin status > /dev/null 2>&1; do kill -0 $node || { cat /tmp/events; reboot -f; }; sleep 0.1; done
# Attaching the XDP program may reset the link.
ip netns exec client ping -q -c 1 -w 10 10.77.0.1 > /dev/null || fail "the link is down"

measure bypass
lockstep admin show bypass
[ "$(counter zero_copy)" = true ] || fail "the node did not use zero copy"
# The client connects twice, and each logout may cause a fallback.
[ "$(counter packets_received)" -ge 1100 ] && [ "$(counter fallbacks)" -le 2 ] || fail "the session was not bypassed"
[ "$(counter packets_lost)" = 0 ] || fail "the node lost packets"
# The emulated igb does not mask its interrupts, so they receive most packets before a poll can.
polled_min=$([ -e /modules/igb ] && echo 1 || echo 1100)
echo "packets received by polling: $(polled_packets)"
[ "$irqs" = 0 ] || [ "$(polled_packets)" -ge "$polled_min" ] || fail "the node did not receive its packets by polling"
bypass_p99=$p99
lockstep admin bypass off --all > /dev/null
measure kernel
# Regression: responses waited for a send interrupt that never came, and took 20 times as long.
[ "$bypass_p99" -lt $((3 * p99)) ] || fail "the bypass stalls"
kill $node
wait $node || fail "the node did not stop cleanly"
grep -v INFO /tmp/events
[ -z "$failed" ] && echo "guest: passed"
reboot -f
END
chmod +x root/init
(cd root && find . | cpio --quiet -o -H newc -R 0:0) > initramfs.cpio

# With -icount, the guest's clock counts instructions, so the host's load does not matter. The two cores then take
# turns, and switch only when a timer expires. The filter is such a timer: it delivers packets every 10 µs.
# A run takes up to six minutes of processor time, and the nightly task gives it a low priority.
qemu-system-x86_64 --version | sed -n 1p
timeout --foreground 30m qemu-system-x86_64 -accel tcg -icount shift=1,sleep=off -cpu max -smp 2 -m 3G -machine q35 \
    -nodefaults -display none -no-reboot -serial file:/dev/stdout \
    -kernel kernel/vmlinuz -initrd initramfs.cpio \
    -append 'console=ttyS0 quiet panic=-1 mitigations=off isolcpus=1 irqaffinity=0' \
    -device pcie-root-port,id=slot0,chassis=1 -device pcie-root-port,id=slot1,chassis=2 \
    -netdev hubport,id=node,hubid=0 -device "$device,netdev=node,bus=slot0,romfile=" \
    -netdev hubport,id=client,hubid=0 -device "$device,netdev=client,bus=slot1,romfile=" \
    -object filter-buffer,id=cable,netdev=client,interval=10 | tee console.log
# QEMU's exit status is also 0 after a kernel panic.
grep -q '^guest: passed' console.log
