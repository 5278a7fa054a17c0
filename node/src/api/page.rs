//! Serves the console. Its files are static and hold no secrets: it loads its data from the API, with a key if one is
//! needed.

use axum::{Router, extract::State, http::header, response::Html, routing::get};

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
    own!("problems.js", SCRIPT),
    own!("routing.js", SCRIPT),
    own!("search.js", SCRIPT),
    own!("table.js", SCRIPT),
];

/// Serves the web console. The HTML itself states whether `starling start` runs the node, because the console needs
/// that fact even when it cannot call the API: without a key, or after the node has stopped.
async fn page(State(state): State<Shared>) -> Html<String> {
    let page = include_str!("../../assets/console/index.html");
    let has_application = state.context.settings().config.has_application();
    Html(if has_application { page.replacen("<body>", "<body data-start>", 1) } else { page.to_owned() })
}

pub(super) fn routes() -> Router<Shared> {
    FILES.iter().fold(Router::new().route("/", get(page)), |router, &(path, kind, text)| {
        router.route(path, get(([(header::CONTENT_TYPE, kind)], text)))
    })
}
