//! The file `restart.json` in the data directory, through which the processes of a restart pass on its request and its
//! outcome.
//!
//! It has one writer at a time: the node until it stops, then the supervisor, then a node that is not the supervisor's
//! candidate.

use lockstep_admin_api::protocol::RestartView;
use lockstep_server_common::state_file;
use serde::{Deserialize, Serialize};
use std::path::Path;
use std::{fs, io};

pub const NAME: &str = "restart.json";
/// A reader ignores unknown fields, so only an incompatible change raises it.
const FORMAT: u32 = 1;

#[derive(Serialize, Deserialize)]
struct Record {
    format: u32,
    restart: RestartView,
}

pub fn read(data: &Path) -> io::Result<RestartView> {
    let Record { format, restart } = serde_json::from_slice(&fs::read(data.join(NAME))?)?;
    if format != FORMAT {
        let what = format!("{NAME} has format {format}, and this binary reads {FORMAT}");
        return Err(io::Error::other(what));
    }
    Ok(restart)
}

pub fn write(data: &Path, restart: &RestartView) -> io::Result<()> {
    let record = Record { format: FORMAT, restart: restart.clone() };
    state_file::replace(&data.join(NAME), &serde_json::to_vec(&record)?, 0o666)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A supervisor of an earlier release writes these bytes, and every later node must read them.
    const GOLDEN: &str = r#"{"format":1,"restart":{"id":7,"state":"rolling_back","reason":"why","by":"anna","binary":"/b","sha256":"ab","version":"lockstep 2","previous_version":"lockstep 1","start_timeout_ms":5,"probation_ms":6}}"#;

    #[test]
    fn the_format_is_frozen_and_extensible() {
        let data = tempfile::tempdir().unwrap();
        let (data, path) = (data.path(), data.path().join(NAME));
        fs::write(&path, GOLDEN.replace(r#""id""#, r#""later":1,"id""#)).unwrap();
        write(data, &read(data).unwrap()).unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), GOLDEN);
        fs::write(&path, GOLDEN.replace(r#""format":1"#, r#""format":2"#)).unwrap();
        assert!(read(data).unwrap_err().to_string().contains("format 2"));
    }
}
