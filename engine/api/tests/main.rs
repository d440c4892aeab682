//! The admin protocol and the configuration against their documents and against each release.

mod admin_reference;
mod golden;
