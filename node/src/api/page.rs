//! Serves the status page. The page is static and holds no secrets: it loads its data from the API, with a key if one
//! is needed.

use axum::{
    http::header,
    response::{Html, IntoResponse, Response},
};

pub(super) async fn page() -> Html<&'static str> {
    Html(include_str!("../../assets/status/index.html"))
}

pub(super) async fn style() -> Response {
    ([(header::CONTENT_TYPE, "text/css; charset=utf-8")], include_str!("../../assets/status/style.css")).into_response()
}

pub(super) async fn script() -> Response {
    let kind = "text/javascript; charset=utf-8";
    ([(header::CONTENT_TYPE, kind)], include_str!("../../assets/status/status.js")).into_response()
}
