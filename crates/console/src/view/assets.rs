//! The files that are embedded in the binary. Their URLs contain a hash, so browsers cache them for good.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::LazyLock;

use axum::Router;
use axum::extract::Path;
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE};
use axum::response::IntoResponse;
use axum::routing::get;

use crate::HttpError;

const SCRIPT: &str = "text/javascript; charset=utf-8";

/// The name, media type and content of each asset.
const ASSETS: &[(&str, &str, &str)] = &[
    (
        "console.css",
        "text/css; charset=utf-8",
        concat!(
            include_str!("../../assets/layout.css"),
            include_str!("../../assets/components.css"),
            include_str!("../../assets/pages.css"),
            include_str!("../../assets/topics.css")
        ),
    ),
    (
        "console.js",
        SCRIPT,
        concat!(
            include_str!("../../assets/page.js"),
            include_str!("../../assets/live.js"),
            include_str!("../../assets/actions.js"),
        ),
    ),
    ("records.js", SCRIPT, include_str!("../../assets/records.js")),
    ("logo.svg", "image/svg+xml", include_str!("../../assets/logo.svg")),
];

static HASH: LazyLock<String> = LazyLock::new(|| {
    let mut hasher = DefaultHasher::new();
    ASSETS.hash(&mut hasher);
    format!("{:016x}", hasher.finish())
});

/// Returns the routes below `/assets/`. They need no session, because the login page uses them.
pub fn routes() -> Router {
    Router::new().route("/assets/{hash}/{name}", get(serve))
}

/// Returns the URL of an asset.
pub(super) fn url(name: &str) -> String {
    format!("/assets/{}/{name}", *HASH)
}

async fn serve(Path((hash, name)): Path<(String, String)>) -> Result<impl IntoResponse, HttpError> {
    let (_, media_type, content) =
        ASSETS.iter().find(|asset| asset.0 == name).ok_or_else(|| HttpError::not_found("no such asset"))?;
    // Behind a load balancer, a node of another version may have rendered the page.
    let cache = if hash == *HASH { "public, max-age=31536000, immutable" } else { "no-store" };
    Ok(([(CONTENT_TYPE, *media_type), (CACHE_CONTROL, cache)], *content))
}
