//! A real block device with a sector that cannot be read: ext4 on a loop device, whose file is served through FUSE.

use crate::support::fixture::{Fixture, LAYOUT, plan, stop_cleanly};
use crate::support::mounts::SmallDisk;
use crate::support::process::succeed;
use crate::support::raw::{Raw, bid};
use crate::support::snapshots::fill;
use crate::support::wait::wait_until;
use crate::venue::VenueOptions;
use lockstep_runtime::counters::CounterId;
use lockstep_venue_runner::child::WithDeadline;
use std::fs::File;
use std::io::{Read, Write};
use std::os::unix::fs::FileExt;
use std::process::Command;
use std::sync::{Arc, Mutex};

const DISK_LENGTH: usize = 64 << 20;
const SECTOR: usize = 512;

struct Device {
    bytes: Vec<u8>,
    /// Offset of a sector whose reads fail until it is written.
    bad_sector: Option<usize>,
}

impl Device {
    /// Executes one request; see `fuse(4)` for the layouts. The error is an errno.
    fn execute(&mut self, request: &[u8]) -> Result<Vec<u8>, i32> {
        let word = |at: usize| u32::from_le_bytes(request[at..at + 4].try_into().expect("four bytes"));
        let words = |words: &[u32], length| {
            let bytes = words.iter().flat_map(|word| word.to_le_bytes());
            Ok(bytes.chain(std::iter::repeat(0)).take(length).collect())
        };
        let range = || word(48) as usize..(word(48) + word(56)) as usize;
        let size = DISK_LENGTH as u32;
        match word(4) {
            // GETATTR: a regular file.
            3 => words(&[9999, 0, 0, 0, 1, 0, size, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0o100_600, 1], 104),
            // OPEN, with FOPEN_DIRECT_IO.
            14 => words(&[0, 0, 1], 16),
            // READ and WRITE.
            15 if self.bad_sector.is_some_and(|at| range().contains(&at)) => Err(libc::EIO),
            15 => Ok(self.bytes[range()].to_vec()),
            16 => {
                self.bytes[range()].copy_from_slice(&request[80..]);
                self.bad_sector.take_if(|at| range().contains(at));
                words(&[word(56)], 8)
            }
            // RELEASE, FSYNC and FLUSH.
            18 | 20 | 25 => Ok(Vec::new()),
            // INIT: version 7.31, with writes of up to 128 KiB.
            26 => words(&[7, 31, 0, 32, 0, 128 << 10], 64),
            _ => Err(libc::ENOSYS),
        }
    }
}

/// Runs until the file system is unmounted, or nothing can mount it any more.
fn serve(mut fuse: File, device: &Arc<Mutex<Device>>) {
    let mut request = vec![0; 256 << 10];
    loop {
        let length = match fuse.read(&mut request) {
            Ok(length) => length,
            // The descriptor is not mounted yet.
            Err(error) if error.raw_os_error() == Some(libc::EPERM) && Arc::strong_count(device) > 1 => {
                std::thread::sleep(std::time::Duration::from_millis(10));
                continue;
            }
            Err(_) => return,
        };
        let result = device.lock().expect("a device").execute(&request[..length]);
        let (errno, body) = result.map_or_else(|errno| (errno, Vec::new()), |body| (0, body));
        let length = 16 + body.len() as u32;
        // The kernel refuses a response to a request that needs none, which does no harm.
        let _ = fuse.write(&[&length.to_le_bytes(), &(-errno).to_le_bytes(), &request[8..16], &body[..]].concat());
    }
}

/// Regression: one unreadable sector killed `journal verify` and every start with SIGBUS.
#[test]
fn an_unreadable_sector_is_reported_and_repaired() {
    let Ok(fuse) = File::options().read(true).write(true).open("/dev/fuse") else {
        return println!("SKIP: /dev/fuse cannot be opened");
    };
    let archive = "[archive]\ndirectory = \"archive\"\ncontinuous = true";
    let fixture = Fixture::new(VenueOptions {
        segment_bytes: 1 << 20,
        log_buffer_bytes: 1 << 20,
        more: format!("batch_bytes_max = 65536\nscrub_bytes_per_second = 0\n{LAYOUT}\n{archive}"),
        ..plan()
    });
    let directory = &fixture.directory;
    let device = Arc::new(Mutex::new(Device { bytes: vec![0; DISK_LENGTH], bad_sector: None }));
    let served = (fuse.try_clone().expect("a descriptor"), Arc::clone(&device));
    std::thread::spawn(move || serve(served.0, &served.1));
    let image = directory.path.join("disk.image");
    let point = directory.data();
    let script = format!(
        "touch {image:?} && mount -i -t fuse -o fd=0,rootmode=100600,user_id=0,group_id=0 disk {image:?} && \
         exec < /dev/null && mkfs.ext4 -q -F -b 4096 -O ^has_journal -E nodiscard {image:?} && \
         mount -o loop {image:?} {point:?} && echo mounted && exec sleep 600"
    );
    let Some(disk) = SmallDisk::mount_with(&directory.path, &point, &script, fuse.into()) else {
        return;
    };
    crate::venue::format(&disk.wrapper, directory).expect("format");
    let venue = directory.start(&disk.wrapper).expect("listens");
    fill(&mut Raw::logged_in(venue.address, directory, 1, 1), 1);
    wait_until("the archive", || directory.path.join("archive/0000000000000000.segment.lz4").exists());
    wait_until("the backup", || fixture.counter(CounterId::BackupSequence) > 0);
    venue.kill().expect("an exit");

    let segment = File::open(disk.outside(&directory.journal().join("0000000000000000.segment"))).expect("a segment");
    let mut sector = [0; SECTOR];
    segment.read_exact_at(&mut sector, 200 << 10).expect("a read");
    rustix::fs::fadvise(&segment, 0, None, rustix::fs::Advice::DontNeed).expect("an eviction");
    {
        let mut device = device.lock().expect("a device");
        device.bad_sector = device.bytes.chunks(SECTOR).position(|found| found == sector).map(|at| at * SECTOR);
    }
    segment.read_exact_at(&mut sector, 200 << 10).expect_err("the sector is unreadable");
    let mut verify = Command::new(&disk.wrapper);
    verify.args(["journal", "verify"]).arg(&point);
    let output = verify.output_in_time().expect("journal verify");
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.code().is_some_and(|code| code != 0), "{output:?}");
    assert_eq!(printed.matches("the block is unreadable").count(), 1, "{printed}");

    let venue = directory.start(&disk.wrapper).expect("listens");
    assert_eq!(device.lock().expect("a device").bad_sector, None);
    let mut client = Raw::logged_in(venue.address, directory, 1, 1);
    client.receive_for(b'C', 22_000);
    client.message(&bid(22_001));
    client.receive_for(b'A', 22_001);
    stop_cleanly(venue);
    succeed(&mut verify);
}
