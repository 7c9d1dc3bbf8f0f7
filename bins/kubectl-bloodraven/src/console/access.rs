//! Keeps other web sites and other users of this machine out of the console.
//!
//! The token travels in a header, not in a cookie, because browsers send a host's cookies to all of its ports.

use anyhow::anyhow;
use axum::extract::Request;
use axum::http::uri::Authority;
use axum::http::{StatusCode, header};
use secrecy::{ExposeSecret as _, SecretString};
use subtle::ConstantTimeEq as _;

/// The secret in the link that the plugin prints.
#[derive(Clone)]
pub(super) struct Token(SecretString);

impl Token {
    pub(super) fn generate() -> anyhow::Result<Self> {
        let mut bytes = [0; 16];
        getrandom::fill(&mut bytes).map_err(|error| anyhow!("generating the token: {error}"))?;
        Ok(Self(format!("{:032x}", u128::from_be_bytes(bytes)).into()))
    }

    pub(super) fn expose(&self) -> &str {
        self.0.expose_secret()
    }
}

/// Returns the reason to refuse a request. The page's own files are public, so they need no token.
pub(super) fn check(request: &Request, token: &Token) -> Result<(), (StatusCode, &'static str)> {
    let text = |name| {
        request
            .headers()
            .get(name)
            .map(|value| value.to_str().unwrap_or_default())
    };
    // Any other name could be a site that resolves to loopback. The port may differ behind an SSH tunnel.
    let host = text(header::HOST).unwrap_or_default();
    let is_loopback = |authority: Authority| matches!(authority.host(), "127.0.0.1" | "localhost" | "[::1]");
    if !host.parse().is_ok_and(is_loopback) {
        return Err((StatusCode::FORBIDDEN, "open the console at 127.0.0.1 or localhost"));
    }
    let is_same_origin = match text(header::ORIGIN) {
        Some(origin) => origin.strip_prefix("http://") == Some(host),
        None => request.method().is_safe(),
    };
    if !is_same_origin {
        return Err((
            StatusCode::FORBIDDEN,
            "the request did not come from the console's page",
        ));
    }
    let offered = text(header::AUTHORIZATION).and_then(|value| value.strip_prefix("Bearer "));
    let has_token: bool = offered
        .unwrap_or_default()
        .as_bytes()
        .ct_eq(token.expose().as_bytes())
        .into();
    if request.uri().path().starts_with("/api/") && !has_token {
        let advice = "the token is missing or outdated; open the link that kubectl bloodraven ui printed";
        return Err((StatusCode::UNAUTHORIZED, advice));
    }
    Ok(())
}
