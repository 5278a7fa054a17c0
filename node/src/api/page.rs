//! Serves the console. Its files are static and hold no secrets: it loads its data from the API, with a key if one is
//! needed.

use axum::{Router, http::header, routing::get};

use super::Shared;

const SCRIPT: &str = "text/javascript; charset=utf-8";
const STYLE: &str = "text/css; charset=utf-8";

macro_rules! own {
    ($name:literal, $kind:expr) => {
        (concat!("/console/", $name), $kind, include_str!(concat!("../../assets/console/", $name)))
    };
}

/// The path, the content type and the text of each file.
const FILES: &[(&str, &str, &str)] = &[
    ("/", "text/html; charset=utf-8", include_str!("../../assets/console/index.html")),
    ("/console/icon.svg", "image/svg+xml", include_str!("../../assets/demo/icon.svg")),
    ("/console/uplot.css", STYLE, include_str!("../../assets/uplot/uPlot.min.css")),
    ("/console/uplot.js", SCRIPT, include_str!("../../assets/uplot/uPlot.iife.min.js")),
    own!("style.css", STYLE),
    own!("activity.js", SCRIPT),
    own!("api.js", SCRIPT),
    own!("chart.js", SCRIPT),
    own!("cluster.js", SCRIPT),
    own!("connections.js", SCRIPT),
    own!("dom.js", SCRIPT),
    own!("events.js", SCRIPT),
    own!("faults.js", SCRIPT),
    own!("format.js", SCRIPT),
    own!("main.js", SCRIPT),
    own!("table.js", SCRIPT),
];

pub(super) fn routes() -> Router<Shared> {
    FILES.iter().fold(Router::new(), |router, &(path, kind, text)| {
        router.route(path, get(([(header::CONTENT_TYPE, kind)], text)))
    })
}
