//! The XDP program: selects the frames of a NIC that go to user space.
//!
//! ```text
//! not IPv4, not TCP, a later fragment, too short        -> the kernel
//! (source, destination, ports) not in the map `bypassed` -> the kernel
//! else                                                  -> the AF_XDP socket of this receive queue;
//!                                                          without one, the kernel
//! ```
//! Frames of a registered connection that user space will not accept (IP options, a first fragment) are also sent
//! there. User space passes them to the kernel, in order, when the kernel serves the connection again.
//!
//! A frame that goes to user space gets its time of arrival as a prefix. Each receive queue has a ring of its own, so
//! only this time shows which of two frames came first.
//!
//! The program is written as about 60 instructions, so no compiler is needed. The kernel's verifier checks them when
//! they are loaded. It must not use packet pointers. Without `CAP_PERFMON`, Linux 6.12 rejects a variable added to one,
//! and Linux 6.1 rejects even constant offsets. So it copies the headers to its stack with `bpf_xdp_load_bytes`.

/// One instruction in the kernel's format.
#[derive(Copy, Clone, Eq, PartialEq, Debug)]
#[repr(C)]
pub(crate) struct Instruction {
    code: u8,
    registers: u8,
    offset: i16,
    immediate: i32,
}
const _: () = assert!(size_of::<Instruction>() == 8);

/// Length of a key in the map `bypassed`: [`crate::frame::Tuple`], as in a frame.
pub(crate) const KEY_BYTES: u32 = 12;

/// Length of the time of arrival before a frame: monotonic ns, in the host's byte order.
pub(crate) const ARRIVAL_BYTES: u32 = 8;

const XDP_PASS: i32 = 2;
const MAP_LOOKUP: i32 = 1;
const MONOTONIC_NS: i32 = 5;
const XDP_ADJUST_HEAD: i32 = 44;
const REDIRECT_MAP: i32 = 51;
const XDP_LOAD_BYTES: i32 = 189;
const XDP_STORE_BYTES: i32 = 190;

const LOAD_MAP: u8 = 0x18;
const LOAD_U32: u8 = 0x61;
const LOAD_U16: u8 = 0x69;
const LOAD_U8: u8 = 0x71;
const STORE_U64: u8 = 0x7b;
const STORE_U64_VALUE: u8 = 0x7a;
const MOVE: u8 = 0xbf;
const MOVE_VALUE: u8 = 0xb7;
const ADD_VALUE: u8 = 0x07;
const AND_VALUE: u8 = 0x57;
const SHIFT_LEFT: u8 = 0x67;
const SHIFT_RIGHT: u8 = 0x77;
const CALL: u8 = 0x85;
const EXIT: u8 = 0x95;
const JUMP_IF_VALUE: u8 = 0x15;
const JUMP_BELOW_VALUE: u8 = 0xa5;
const JUMP_UNLESS_VALUE: u8 = 0x55;

/// Offsets in a frame: Ethernet has 14 bytes, the shortest IPv4 header 20.
const ETHERNET: i16 = 14;
const TYPE: i16 = 12;
const FRAGMENT: i16 = ETHERNET + 6;
const PROTOCOL: i16 = ETHERNET + 9;
const IP_END: i16 = ETHERNET + 20;
/// Offsets on the stack. The copy of the IPv4 header ends with both addresses, and the ports follow it: that is the
/// key.
const PORTS: i16 = -4;
const FRAME: i16 = PORTS - IP_END;
const KEY: i16 = -(KEY_BYTES as i16);

const fn op(code: u8, to: u8, from: u8, offset: i16, immediate: i32) -> Instruction {
    Instruction { code, registers: from << 4 | to, offset, immediate }
}

/// A jump to the end, which leaves the frame to the kernel. `finish` writes the real distance.
const TO_KERNEL: i16 = i16::MAX;

/// The program. `bypassed` and `sockets` are the descriptors of the two maps.
pub(crate) fn choose_by_connection(bypassed: i32, sockets: i32) -> Vec<Instruction> {
    // r6: context.
    let mut program = vec![op(MOVE, 6, 1, 0, 0), op(MOVE_VALUE, 2, 0, 0, TYPE.into())];
    // Without `CAP_PERFMON`, a BPF helper function may get only initialised stack memory.
    program.extend([-32, -24, -16, -8].map(|at| op(STORE_U64_VALUE, 10, 0, at, 0)));
    program.extend(load_bytes(FRAME + TYPE, IP_END - TYPE));
    program.extend([
        op(LOAD_U16, 5, 10, FRAME + TYPE, 0),
        op(JUMP_UNLESS_VALUE, 5, 0, TO_KERNEL, 0x0008),
        op(LOAD_U8, 5, 10, FRAME + PROTOCOL, 0),
        op(JUMP_UNLESS_VALUE, 5, 0, TO_KERNEL, 6),
        // The offset of a fragment, big-endian, without its flags. Only the first fragment has ports.
        op(LOAD_U16, 5, 10, FRAME + FRAGMENT, 0),
        op(AND_VALUE, 5, 0, 0, 0xff1f),
        op(JUMP_UNLESS_VALUE, 5, 0, TO_KERNEL, 0),
        // The ports follow the IPv4 header, whose length is in its first byte.
        op(LOAD_U8, 2, 10, FRAME + ETHERNET, 0),
        op(AND_VALUE, 2, 0, 0, 0x0f),
        op(SHIFT_LEFT, 2, 0, 0, 2),
        op(ADD_VALUE, 2, 0, 0, ETHERNET.into()),
    ]);
    program.extend(load_bytes(PORTS, 4));
    program.extend(load_map(1, bypassed));
    program.extend([
        op(MOVE, 2, 10, 0, 0),
        op(ADD_VALUE, 2, 0, 0, KEY.into()),
        op(CALL, 0, 0, 0, MAP_LOOKUP),
        op(JUMP_IF_VALUE, 0, 0, TO_KERNEL, 0),
    ]);
    program.extend(load_map(1, sockets));
    program.extend([
        // The receive queue through which the frame came.
        op(LOAD_U32, 2, 6, 16, 0),
        op(MOVE_VALUE, 3, 0, 0, XDP_PASS),
        op(CALL, 0, 0, 0, REDIRECT_MAP),
        op(JUMP_IF_VALUE, 0, 0, TO_KERNEL, XDP_PASS),
        // r7: the action.
        op(MOVE, 7, 0, 0, 0),
    ]);
    program.extend(prepend_arrival());
    program.extend([op(MOVE, 0, 7, 0, 0), op(EXIT, 0, 0, 0, 0)]);
    finish(program)
}

/// Writes the time before the frame. A frame without headroom goes to the kernel unchanged.
fn prepend_arrival() -> [Instruction; 12] {
    const LENGTH: i32 = ARRIVAL_BYTES as i32;
    [
        op(MOVE, 1, 6, 0, 0),
        op(MOVE_VALUE, 2, 0, 0, -LENGTH),
        op(CALL, 0, 0, 0, XDP_ADJUST_HEAD),
        op(JUMP_UNLESS_VALUE, 0, 0, TO_KERNEL, 0),
        op(CALL, 0, 0, 0, MONOTONIC_NS),
        op(STORE_U64, 10, 0, -LENGTH as i16, 0),
        op(MOVE, 1, 6, 0, 0),
        op(MOVE_VALUE, 2, 0, 0, 0),
        op(MOVE, 3, 10, 0, 0),
        op(ADD_VALUE, 3, 0, 0, -LENGTH),
        op(MOVE_VALUE, 4, 0, 0, LENGTH),
        op(CALL, 0, 0, 0, XDP_STORE_BYTES),
    ]
}

/// Copies `length` bytes from the frame offset in r2 to the stack offset `to`. A shorter frame goes to the kernel.
fn load_bytes(to: i16, length: i16) -> [Instruction; 6] {
    [
        op(MOVE, 1, 6, 0, 0),
        op(MOVE, 3, 10, 0, 0),
        op(ADD_VALUE, 3, 0, 0, to.into()),
        op(MOVE_VALUE, 4, 0, 0, length.into()),
        op(CALL, 0, 0, 0, XDP_LOAD_BYTES),
        op(JUMP_UNLESS_VALUE, 0, 0, TO_KERNEL, 0),
    ]
}

/// A program of kind `Scheduler` that drops packets at random: `lost` of 1,000,000.
pub(crate) fn random_drop(lost: u32) -> Vec<Instruction> {
    const RANDOM: i32 = 7;
    const DROP: i32 = 2;
    const CONTINUE: i32 = -1;
    /// Chances among 2^31 random numbers. So the comparison is right with and without a sign.
    const NUMBERS: u64 = 1 << 31;
    let limit = u64::from(lost.min(1_000_000)) * (NUMBERS - 1) / 1_000_000;
    vec![
        op(CALL, 0, 0, 0, RANDOM),
        op(SHIFT_RIGHT, 0, 0, 0, 1),
        op(JUMP_BELOW_VALUE, 0, 0, 2, limit as i32),
        op(MOVE_VALUE, 0, 0, 0, CONTINUE),
        op(EXIT, 0, 0, 0, 0),
        op(MOVE_VALUE, 0, 0, 0, DROP),
        op(EXIT, 0, 0, 0, 0),
    ]
}

/// Loads a map's descriptor, which takes two instructions.
fn load_map(register: u8, descriptor: i32) -> [Instruction; 2] {
    const IS_A_MAP: u8 = 1;
    [op(LOAD_MAP, register, IS_A_MAP, 0, descriptor), op(0, 0, 0, 0, 0)]
}

/// Appends the end, which leaves the frame to the kernel, and sets the distance of the jumps to it.
fn finish(mut program: Vec<Instruction>) -> Vec<Instruction> {
    let end = program.len() as i16;
    for (at, instruction) in program.iter_mut().enumerate() {
        if instruction.offset == TO_KERNEL {
            instruction.offset = end - at as i16 - 1;
        }
    }
    program.push(op(MOVE_VALUE, 0, 0, 0, XDP_PASS));
    program.push(op(EXIT, 0, 0, 0, 0));
    program
}

#[cfg(test)]
mod tests {
    use super::super::bpf::{Map, MapKind, Program, ProgramKind};
    use super::*;

    /// Runs the program in the kernel, on frames with every length of the IPv4 header.
    #[test]
    fn only_frames_of_a_registered_connection_bypass_the_kernel() {
        const XDP_DROP: i32 = 1;
        const TUPLE: [u8; 12] = [10, 0, 0, 2, 10, 0, 0, 1, 1, 2, 3, 4];
        let registered = match Map::new(MapKind::Hash, KEY_BYTES, 8) {
            Err(error) if error.raw_os_error() == Some(libc::EPERM) => {
                return eprintln!("SKIP: BPF programs need root");
            }
            map => map.unwrap(),
        };
        let sockets = Map::new(MapKind::Sockets, 4, 1).unwrap();
        let mut instructions = choose_by_connection(registered.raw(), sockets.raw());
        // The map has no socket, so the redirect returns its default action. Make that differ from `XDP_PASS`.
        let default = op(MOVE_VALUE, 3, 0, 0, XDP_PASS);
        let default = instructions.iter_mut().find(|it| **it == default);
        default.unwrap().immediate = XDP_DROP;
        let program = Program::load(ProgramKind::Xdp, &instructions).unwrap();
        let is_redirected = |frame: &[u8]| program.run(frame).unwrap() == XDP_DROP;
        for words in 0..=15 {
            let mut frame = vec![0; 34];
            frame[12] = 0x08;
            frame[14] = 0x40 | words;
            frame[23] = 6;
            frame[26..].copy_from_slice(&TUPLE[..8]);
            frame.resize(frame.len().max(14 + 4 * usize::from(words)), 0);
            frame.extend(&TUPLE[8..]);
            registered.remove(&TUPLE).unwrap();
            assert!(!is_redirected(&frame), "{words} words, not registered");
            registered.insert(&TUPLE, 0).unwrap();
            assert_eq!(is_redirected(&frame), words >= 5, "{words} words");
            let last = frame.len() - 1;
            assert!(!is_redirected(&frame[..last]), "{words} words, truncated");
            // EtherType, fragment offset, protocol, source, destination, port.
            for at in [12, 21, 23, 26, 33, last] {
                let mut other = frame.clone();
                other[at] ^= 1;
                assert!(!is_redirected(&other), "{words} words, byte {at}");
            }
        }
    }
}
