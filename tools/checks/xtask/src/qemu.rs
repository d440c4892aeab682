//! Runs the kernel bypass tests on Debian 12's kernels under QEMU, because the BPF verifier and `TCP_REPAIR` differ
//! between kernel versions.
//!
//! The kernel package is only unpacked, never installed. The guest has no disk and no NIC: its initramfs holds the
//! static test binaries and the few tools that they run. `LOCKSTEP_QEMU_FILTER` selects tests by name.

use crate::cargo::{Executable, dev_tests, profile_dir, target_dir};
use crate::transcript::{Transcript, skips_of_kernel};
use anyhow::{Context, Result, ensure};
use std::path::{Path, PathBuf};
use xshell::{Shell, cmd};

/// The names of the tests of kernel bypass contain one of these words.
const FILTER: &str = "bypass reset_watcher";
/// The demo needs Linux 6.6 to lose packets, and its latency measurement takes too long on one emulated core.
const EXCLUDED: &str = "the_demo_compares_kernel_and_bypass";
/// Without KVM, a run takes about 25 minutes of processor time.
const TIMEOUT: &str = "90m";
/// Tools that the tests run, and that BusyBox omits or implements only partly.
const TOOLS: &[&str] = &["install", "ip", "nft", "prlimit", "setpriv", "ss"];
/// The modules that the guest can load, below the package's `kernel` directory.
const MODULES: &[&str] = &["drivers/block", "drivers/net", "lib", "net"];
/// The test that only older kernels can fail. A full run must include it.
const CAPABILITY_TEST: &str = "the_documented_capabilities_suffice_and_are_dropped_after_start_up";
/// The guest's last line if all tests passed. QEMU's exit status is also 0 after a kernel panic.
const PASSED: &str = "guest: all test binaries passed";

pub fn run(sh: &Shell, metapackage: &str, version: (u32, u32)) -> Result<()> {
    let directory = target_dir(sh).join("qemu").join(metapackage);
    sh.remove_path(&directory)?;
    let root = sh.create_dir(directory.join("root"))?;
    let kernel = add_kernel(sh, metapackage, version, &directory, &root)?;
    add_tools(sh, &root)?;
    let tests = build_tests(sh)?;
    // The tests refer to the binary by its absolute path.
    let lockstep = profile_dir(sh, "debug")?.join("lockstep");
    for binary in tests.iter().chain([&lockstep]) {
        add_file(sh, binary, &root)?;
    }
    let filter = sh.var("LOCKSTEP_QEMU_FILTER").ok();
    let init = root.join("init");
    sh.write_file(&init, script(&lockstep, &tests, filter.as_deref().unwrap_or(FILTER)))?;
    cmd!(sh, "chmod -R a+rX {root}").run()?;
    cmd!(sh, "chmod +x {init}").run()?;
    let initramfs = directory.join("initramfs.cpio");
    {
        let _root = sh.push_dir(&root);
        let files = cmd!(sh, "find .").read()?;
        let cpio = cmd!(sh, "cpio --quiet -o -H newc -R 0:0 -O {initramfs}");
        cpio.stdin(files).run()?;
    }

    let machine = machine(&kernel, TIMEOUT, accelerator(sh, &kernel));
    let transcript = Transcript::of(cmd!(sh, "timeout {machine...} -initrd {initramfs}"))
        .with_context(|| format!("QEMU failed, or exceeded {TIMEOUT} (exit status 124)"))?;
    ensure!(transcript.contains(PASSED), "a test failed, or the guest crashed");
    ensure!(filter.is_some() || transcript.contains(CAPABILITY_TEST), "the test {CAPABILITY_TEST} did not run");
    let mut expected = skips_of_kernel(version);
    // It needs some 200 MB of libraries, and its test does not depend on the kernel.
    expected.push("tshark");
    transcript.check_tests(&expected)
}

/// Downloads the kernel that `metapackage` depends on, and moves its modules to `root`. Returns the kernel image.
fn add_kernel(
    sh: &Shell,
    metapackage: &str,
    (major, minor): (u32, u32),
    directory: &Path,
    root: &Path,
) -> Result<PathBuf> {
    let _directory = sh.push_dir(directory);
    let depends = cmd!(sh, "apt-cache depends {metapackage}").ignore_status();
    let depends = depends.read()?;
    let prefix = format!("linux-image-{major}.{minor}.");
    let mut words = depends.split_whitespace();
    let package = words.find(|word| word.starts_with(&prefix)).with_context(|| {
        format!(
            "apt has no {metapackage} with Linux {major}.{minor}; use Debian 12 on x86-64 with \
             bookworm-security, and run apt-get update"
        )
    })?;
    let release = package.trim_start_matches("linux-image-");
    cmd!(sh, "apt-get download -q {package}").run()?;
    let mut files = sh.read_dir(".")?.into_iter();
    let archive = files.find(|file| file.extension().is_some_and(|it| it == "deb"));
    let archive = archive.with_context(|| format!("apt-get did not download {package}"))?;
    cmd!(sh, "dpkg-deb -x {archive} package").run()?;
    for modules in MODULES {
        let path = format!("lib/modules/{release}/kernel/{modules}");
        sh.create_dir(root.join(&path))?;
        cmd!(sh, "mv -T package/{path} {root}/{path}").run()?;
    }
    cmd!(sh, "busybox depmod -b {root} {release}").run()?;
    Ok(directory.join(format!("package/boot/vmlinuz-{release}")))
}

/// Adds BusyBox and [`TOOLS`], with their shared libraries.
fn add_tools(sh: &Shell, root: &Path) -> Result<()> {
    let bin = sh.create_dir(root.join("tools"))?;
    for tool in TOOLS.iter().chain(&["busybox"]) {
        let mut directories = ["/usr/bin", "/usr/sbin", "/bin", "/sbin"].iter();
        let path = directories
            .find_map(|it| Path::new(it).join(tool).canonicalize().ok())
            .with_context(|| format!("{tool} is not installed; run .ci/install"))?;
        sh.copy_file(&path, bin.join(tool))?;
        // `ldd` fails for a static binary.
        let libraries = cmd!(sh, "ldd {path}").ignore_status().ignore_stderr();
        for word in libraries.read()?.split_whitespace() {
            if word.starts_with('/') {
                add_file(sh, Path::new(word), root)?;
            }
        }
    }
    Ok(())
}

/// Copies a file to the same absolute path in the guest.
fn add_file(sh: &Shell, file: &Path, root: &Path) -> Result<()> {
    let copy = root.join(file.strip_prefix("/")?);
    sh.create_dir(copy.parent().context("a file has a directory")?)?;
    Ok(sh.copy_file(file, copy)?)
}

/// Builds the test binaries of the network drivers and of whole processes, and returns their paths.
fn build_tests(sh: &Shell) -> Result<Vec<PathBuf>> {
    let is_wanted = |tests: &Executable| {
        let is_driver = tests.package.ends_with("net/io") || tests.package.ends_with("net/xdp");
        // `allocation` has no test harness, so it ignores the filter. It takes minutes, and does not depend on the
        // kernel.
        tests.name == "processes" || is_driver && tests.name != "allocation"
    };
    Ok(dev_tests(sh)?.into_iter().filter(is_wanted).map(|tests| tests.path).collect())
}

/// The guest's init. The kernel runs `/sbin/modprobe` when a test needs a module.
///
/// The debug build of `lockstep` stores its own hash in an extended attribute, which tmpfs supports only since Linux
/// 6.6. Without it, each node would spend 17 s of the guest's time on that hash. So the binary is put on a RAM disk.
fn script(lockstep: &Path, tests: &[PathBuf], filter: &str) -> String {
    let tests: String = tests.iter().map(|it| format!(" {it:?}")).collect();
    format!(
        r#"#!/tools/busybox sh
export PATH=/tools:/bin LOCKSTEP_BYPASS=1 TERM=dumb
busybox mkdir -p /bin /sbin /proc /sys /dev /tmp
busybox mount -t proc proc /proc
busybox --install -s /bin
ln -s /tools/busybox /sbin/modprobe
mount -t sysfs sysfs /sys
mount -t devtmpfs devtmpfs /dev
mkdir -m 1777 /dev/shm
chmod 1777 /tmp
mkdir /mnt
modprobe brd rd_size=1048576 && mke2fs /dev/ram0 >/dev/null && mount -t ext4 /dev/ram0 /mnt &&
    cp {lockstep:?} /mnt/lockstep && mount --bind /mnt/lockstep {lockstep:?} || reboot -f
ulimit -n 65536
/tools/ip link set lo up
uname -r
failed=
for test in{tests}; do
    echo "Running $test"
    filter="{filter}"
    # Without a custom filter, all tests of the AF_XDP crate run.
    case "$test:$filter" in */lockstep_xdp-*:"{FILTER}") filter= ;; esac
    "$test" $filter --skip {EXCLUDED} --show-output --color never || failed=yes
done
[ -z "$failed" ] && echo "{PASSED}"
reboot -f
"#
    )
}

/// The arguments of `timeout` that boot `kernel`. QEMU exits when the guest reboots or panics.
fn machine(kernel: &Path, timeout: &str, accelerator: &str) -> Vec<String> {
    let line = format!(
        "--foreground {timeout} qemu-system-x86_64 {accelerator} -cpu max -smp 1 -m 3G -nodefaults \
         -display none -no-reboot -serial file:/dev/stdout"
    );
    let kernel = kernel.to_string_lossy();
    let boot = ["-kernel", &kernel, "-append", "console=ttyS0 quiet panic=-1"];
    line.split(' ').chain(boot).map(str::to_owned).collect()
}

/// Returns KVM if the kernel boots with it as far as the panic about the missing root file system.
/// In some virtual machines `/dev/kvm` exists, but a guest hangs.
fn accelerator(sh: &Shell, kernel: &Path) -> &'static str {
    const KVM: &str = "-accel kvm";
    /// The guest's clock advances by 2 ns per instruction and skips idle time. So the timeouts of TCP and of the tests
    /// do not depend on the speed of the emulation or on the load of the host.
    const EMULATION: &str = "-accel tcg -icount shift=1,sleep=off";
    let machine = machine(kernel, "10s", KVM);
    match cmd!(sh, "timeout {machine...}").output() {
        Ok(_) => KVM,
        Err(_) => EMULATION,
    }
}
