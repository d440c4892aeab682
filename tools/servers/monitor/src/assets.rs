//! The console's static files. They are built into the binary, so the page needs no network.

const SCRIPT: &str = "text/javascript; charset=utf-8";
const STYLE: &str = "text/css; charset=utf-8";

/// Each file's path, content type and content.
#[rustfmt::skip]
pub const ASSETS: &[(&str, &str, &str)] = &[
    ("/", "text/html; charset=utf-8", include_str!("../assets/index.html")),
    ("/chart.js", SCRIPT, include_str!("../assets/chart.js")),
    ("/console.css", STYLE, include_str!("../assets/console.css")),
    ("/decimal.js", SCRIPT, include_str!("../assets/decimal.js")),
    ("/dom.js", SCRIPT, include_str!("../assets/dom.js")),
    ("/format.js", SCRIPT, include_str!("../assets/format.js")),
    ("/http.js", SCRIPT, include_str!("../assets/http.js")),
    ("/icon.svg", "image/svg+xml", include_str!("../assets/icon.svg")),
    ("/latency.js", SCRIPT, include_str!("../assets/latency.js")),
    ("/main.js", SCRIPT, include_str!("../assets/main.js")),
    ("/market.js", SCRIPT, include_str!("../assets/market.js")),
    ("/subscription.js", SCRIPT, include_str!("../assets/subscription.js")),
    ("/summary.js", SCRIPT, include_str!("../assets/summary.js")),
    ("/tables.js", SCRIPT, include_str!("../assets/tables.js")),
    ("/uplot/uPlot.esm.js", SCRIPT, include_str!("../assets/uplot/uPlot.esm.js")),
    ("/uplot/uPlot.min.css", STYLE, include_str!("../assets/uplot/uPlot.min.css")),
    ("/uplot/LICENSE", "text/plain; charset=utf-8", include_str!("../assets/uplot/LICENSE")),
];
