//! The one thread that writes the lines of the event log.

use super::event::Names;
use super::filter::EVENTS_TARGET;
use super::line::{Level, Line};
use super::recent::Recent;
use super::target::Target;
use super::{Entry, LogConfig, LogFormat, Shared};
use crate::process::affinity;
use std::fs::{File, OpenOptions};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::Receiver;
use std::time::SystemTime;
use tracing_subscriber::filter::Targets;

pub struct Writer {
    format: LogFormat,
    filter: Targets,
    out: Target,
    errors: Target,
    /// Gets all lines instead of `errors`, except the last message of the process.
    file: Option<(PathBuf, Target)>,
    names: Names,
    recent: Recent,
    shared: Arc<Shared>,
}

fn open(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    // The file has addresses and names of users, so only the node's user and group may read it.
    options.append(true).create(true).mode(0o640).open(path)
}

/// A separate handle without the locks and buffers of the standard library.
fn standard(stream: impl AsFd, format: LogFormat) -> io::Result<Target> {
    let descriptor = stream.as_fd().try_clone_to_owned()?;
    Ok(Target::new(File::from(descriptor), format))
}

impl Writer {
    pub fn new(config: &LogConfig, filter: Targets, shared: Arc<Shared>) -> Result<Self, (PathBuf, io::Error)> {
        let failed = |name: &str| {
            let name = PathBuf::from(name);
            move |error: io::Error| (name, error)
        };
        let file = match &config.file {
            Some(path) => {
                let file = open(path).map_err(|error| (path.clone(), error))?;
                Some((path.clone(), Target::new(file, config.format)))
            }
            None => None,
        };
        Ok(Self {
            format: config.format,
            filter,
            out: standard(io::stdout(), LogFormat::Text).map_err(failed("standard output"))?,
            errors: standard(io::stderr(), config.format).map_err(failed("standard error"))?,
            file,
            names: Names::default(),
            recent: Recent::Early(Vec::new()),
            shared,
        })
    }

    /// Writes entries until no thread can report any more.
    pub fn run(mut self, entries: &Receiver<Entry>) {
        while let Ok(entry) = entries.recv() {
            if self.shared.reopen.swap(false, Ordering::AcqRel) {
                self.reopen();
            }
            match entry {
                Entry::Stdout(text) => self.print(&text),
                Entry::ExitMessage(text) => self.print_exit_message(&text),
                Entry::Line(line) => self.log(&line),
                Entry::LogEvent(time, event) => {
                    if let Some(line) = event.line(time, &mut self.names)
                        && self.filter.would_enable(EVENTS_TARGET, &line.level)
                    {
                        self.log(&line);
                    }
                }
                Entry::Symbols(symbols) => self.names.name_instruments(&symbols),
                // If this fails, the start reports it for the other workers.
                Entry::KeepOff(cores) => {
                    let _ = affinity::keep_off(&cores);
                }
                // The waiting thread may have continued without the signal.
                Entry::Written(done) => {
                    let _ = done.try_send(());
                }
                Entry::Ring(ring) => self.recent.attach(ring),
                Entry::Wake => {}
            }
        }
    }

    fn count(&self, written: bool) {
        if !written {
            self.shared.lost.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn log(&mut self, line: &Line) {
        // This comes first, because the write may block.
        self.recent.add(line);
        self.write(line);
    }

    fn write(&mut self, line: &Line) {
        let text = line.format(self.format);
        let target = match &mut self.file {
            Some((_, file)) => file,
            None => &mut self.errors,
        };
        let written = target.write(&text);
        self.count(written);
    }

    fn print(&mut self, text: &str) {
        if let Some(warning) = text.strip_prefix("warning: ") {
            self.recent.add(&Line::new(SystemTime::now(), Level::WARN, warning));
        }
        let written = self.out.write(&format!("{text}\n"));
        self.count(written);
        self.copy_to_file(Level::INFO, text);
    }

    fn print_exit_message(&mut self, text: &str) {
        self.recent.add(&Line::new(SystemTime::now(), Level::ERROR, text));
        let written = self.errors.write(&format!("{text}\n"));
        self.count(written);
        self.copy_to_file(Level::ERROR, text);
    }

    /// Copies a line to the log file. Without a log file nothing is copied, because standard error would show the line
    /// twice.
    fn copy_to_file(&mut self, level: Level, text: &str) {
        if self.file.is_some() {
            for line in text.lines() {
                self.write(&Line::new(SystemTime::now(), level, line));
            }
        }
    }

    fn reopen(&mut self) {
        let Some((path, target)) = &mut self.file else {
            return;
        };
        match open(path) {
            Ok(file) => *target = Target::new(file, self.format),
            Err(error) => {
                let event = "the log file could not be opened again; the node continues to write to the old one";
                let line = Line::new(SystemTime::now(), Level::ERROR, event);
                let line = line.with("path", &*path.display().to_string());
                self.log(&line.with("error", &*error.to_string()));
            }
        }
    }
}
