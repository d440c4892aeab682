//! The console's static files. They are built into the binary, so the page needs no network.

/// Each file's path, content type and content.
#[rustfmt::skip]
pub const ASSETS: &[(&str, &str, &str)] = &[
    ("/", "text/html; charset=utf-8", include_str!("../assets/index.html")),
];
