//! Fuzz targets for kernel bypass: what strangers on the network can send to the venue without the kernel in between.

/// Any frame is refused with a reason, or means the same after it was written again.
pub mod bypass_frame {
    use lockstep_xdp::fuzz;

    pub fn run(data: &[u8]) {
        fuzz::check_frame(data);
    }

    pub fn seeds() -> Vec<Vec<u8>> {
        fuzz::frames()
    }
}

/// Whatever segments arrive, the connection receives and sends each byte once and in order, or the kernel can continue
/// it.
pub mod bypass_flow {
    pub fn run(data: &[u8]) {
        lockstep_xdp::fuzz::check_flow(data);
    }

    /// Bytes that wait, a send, time that passes, an acknowledgement, a request.
    pub fn seeds() -> Vec<Vec<u8>> {
        let events = [0, 9, 2, 1, 60, 2, 4, 0, 144, 0, 0, 9, 4, 50, 0, 0, 0, 9];
        let with_options = |options| [&[options, 3], &events[..]].concat();
        [0, 1, 7, 15].map(with_options).to_vec()
    }
}
