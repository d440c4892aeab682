//! `admin show carriers` and `admin bypass`: which sessions have kernel bypass, and how an operator changes it.

use super::connection::NodeConnection;
use super::table::{columns, heading};
use clap::{Args, ValueEnum};
use lockstep_api::admin::protocol::{CarriersView, Command, SetBypass};
use lockstep_runtime::fatal::{ExitCode, Fatal};

#[derive(Args)]
pub struct BypassArguments {
    setting: Setting,
    /// User or session id
    session: Option<String>,
    /// Every session, including those that log in later
    #[arg(long, conflicts_with = "session")]
    all: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Setting {
    /// The venue may take the connection from the kernel
    On,
    /// The kernel carries the connection from now on
    Off,
}

impl BypassArguments {
    pub fn request(&self, connection: &mut NodeConnection<'_>) -> Result<Command, Fatal> {
        if self.session.is_none() && !self.all {
            return Err(Fatal::new(
                ExitCode::Usage,
                "say which: a SESSION, or --all",
            ));
        }
        let session = self.session.as_deref().map(|name| connection.session(name));
        Ok(Command::SetBypass(SetBypass {
            permitted: self.setting == Setting::On,
            session: session.transpose()?,
        }))
    }
}

pub fn table(view: &CarriersView) -> String {
    let mode = match (&view.native_refused, view.native) {
        (Some(error), _) => format!("generic XDP, because the driver refuses native XDP: {error}"),
        (None, true) => "native XDP".to_owned(),
        (None, false) => "generic XDP".to_owned(),
    };
    let copies = if view.zero_copy {
        "zero copy"
    } else {
        "copies each packet"
    };
    let mut rows = vec![heading(&[
        "session",
        "user",
        "carrier",
        "last returned because",
    ])];
    rows.extend(view.sessions.iter().map(|it| {
        vec![
            it.session.to_string(),
            it.user.clone(),
            if it.bypass { "bypass" } else { "kernel" }.to_owned(),
            it.reason.clone().unwrap_or_default(),
        ]
    }));
    let failures = view.last_fallback_error.as_ref().map(|error| {
        format!(
            "failed fallbacks: {}; the last: {error}\n",
            view.fallbacks_failed
        )
    });
    format!(
        "{} ({mode}, {copies}): {} connections have kernel bypass\n\
         since the start: {} taken, {} returned; packets: {} received, {} sent, {} passed to the kernel, {} lost\n{}\n{}",
        view.interface,
        view.carried,
        view.taken,
        view.returned,
        view.packets_received,
        view.packets_sent,
        view.packets_returned,
        view.packets_lost,
        failures.unwrap_or_default(),
        columns(&rows)
    )
}
