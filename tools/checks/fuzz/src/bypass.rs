//! Fuzz targets for kernel bypass, which parses untrusted packets without the kernel's validation.

/// Any frame is rejected with a reason, or survives a round trip.
pub mod bypass_frame {
    use lockstep_xdp::fuzz;

    pub fn run(data: &[u8]) {
        fuzz::check_frame(data);
    }

    pub fn seeds() -> Vec<Vec<u8>> {
        fuzz::frames()
    }
}

/// For any sequence of segments, the connection receives and sends each byte once and in order, or
/// can fall back to the kernel.
pub mod bypass_flow {
    pub fn run(data: &[u8]) {
        lockstep_xdp::fuzz::check_flow(data);
    }

    /// Pending bytes, a send, a clock advance, an acknowledgement and a request.
    pub fn seeds() -> Vec<Vec<u8>> {
        let events = [0, 9, 2, 1, 60, 2, 4, 0, 144, 0, 0, 9, 4, 50, 0, 0, 0, 9];
        let with_options = |options| [&[options, 3], &events[..]].concat();
        [0, 1, 7, 15].map(with_options).to_vec()
    }
}
