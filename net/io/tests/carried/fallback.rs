//! The fallback to the kernel: what it preserves, and what happens when it fails.

use lockstep_net::Driver;

use super::common::{Kind, pattern, wire};
use super::{driver, echoing, exchange, is_carried, until_carried};

crate::on_bypass!(a_fallback_succeeds_and_keeps_the_mss);

/// The MSS of the established connection on the venue's side, as `ss` shows it.
fn kernel_mss() -> u32 {
    let mut ss = std::process::Command::new("ss");
    let output = ss.args(["-tin", "state", "established"]).output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    let mss = text
        .split_whitespace()
        .find_map(|word| word.strip_prefix("mss:"));
    mss.expect("an established connection").parse().unwrap()
}

/// Stories: on Linux 7.3 every fallback failed with `EADDRNOTAVAIL`, because the new socket was not bound to an
/// interface. On other kernels it succeeded, but segments had 524 instead of 1,448 bytes from then on.
fn a_fallback_succeeds_and_keeps_the_mss(kind: Kind) {
    let mut world = echoing(kind);
    let (mut peer, id) = world.peer();
    let before = kernel_mss();
    for _ in 0..2 {
        driver(&mut world).let_leave(Some(id));
        until_carried(&mut world, &mut peer, id);
        driver(&mut world).give_back(Some(id));
        assert!(!is_carried(&mut world, id));
        exchange(&mut world, &mut peer);
        world.driver.send(id, &pattern(0, 10_000));
        assert_eq!(world.read(&mut peer, 10_000), pattern(0, 10_000));
        assert_eq!(kernel_mss(), before);
    }
    assert_eq!(wire::counter("Tcp", "OutRsts"), 0);
}
