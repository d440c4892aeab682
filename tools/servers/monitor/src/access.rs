//! Decides which requests are served (decision 0095), and adds the security headers to every response.
//!
//! A web page on another site can make a browser send requests to a loopback address. The `Host` check defeats DNS
//! rebinding, and the `Origin` check covers the WebSocket, to which the same-origin policy does not apply.

use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use lockstep_config::{MonitorConfig, SettingError};
use std::io::{self, Read};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::ops::RangeInclusive;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use subtle::ConstantTimeEq;

const TOKEN_BYTES: RangeInclusive<usize> = 16..=256;
/// Each reveals one bit, and many load balancers cannot send a token.
const PUBLIC_PATHS: [&str; 2] = ["/ready", "/leader"];
const SECURITY_HEADERS: [(&str, &str); 7] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self'; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
    ),
    ("x-content-type-options", "nosniff"),
    ("x-frame-options", "DENY"),
    ("referrer-policy", "no-referrer"),
    ("cross-origin-resource-policy", "same-origin"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cache-control", "no-store"),
];

/// The access rules. It has no `Debug`, because it holds the token.
pub(crate) struct Access {
    is_loopback: bool,
    host_names: Vec<String>,
    token: Option<Vec<u8>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Refusal {
    Host,
    Origin,
    Method,
    Token,
}

/// Why the configuration gives no access rules.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AccessError {
    #[error(transparent)]
    Setting(#[from] SettingError),
    #[error("token file {}: {why}", path.display())]
    Token { path: PathBuf, why: TokenError },
    #[error(
        "{0} is not a loopback address, so the monitor requires a token: create one with \
         `(umask 077; od -An -N32 -tx1 /dev/urandom | tr -d ' \\n' > monitor.token)`, and name the file with \
         monitor.token_file or --token-file"
    )]
    TokenRequired(SocketAddr),
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum TokenError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("mode {0:o} gives all users access: chmod o= it")]
    Mode(u32),
    #[error(
        "it has {length} bytes, and must hold one word of {} to {} printable ASCII characters",
        TOKEN_BYTES.start(),
        TOKEN_BYTES.end()
    )]
    Content { length: usize },
}

impl Access {
    /// Reads the token file. The error names the setting and the remedy.
    pub fn new(config: &MonitorConfig) -> Result<Self, AccessError> {
        config.check()?;
        let is_loopback = config.listen.ip().to_canonical().is_loopback();
        let token = match &config.token_file {
            Some(path) => Some(read_token(path).map_err(|why| AccessError::Token { path: path.clone(), why })?),
            None if is_loopback => None,
            None => return Err(AccessError::TokenRequired(config.listen)),
        };
        Ok(Self { is_loopback, host_names: config.host_names.clone(), token })
    }

    fn check(&self, request: &Request) -> Result<(), Refusal> {
        let headers = request.headers();
        // Every browser sends `Host`, but a load balancer's HTTP/1.0 check may not.
        let host = single(headers, "host").ok_or(Refusal::Host)?;
        let target = request.uri().authority().map(|it| it.as_str());
        if !host.into_iter().chain(target).all(|it| self.is_own(it)) {
            return Err(Refusal::Host);
        }
        if let Some(origin) = single(headers, "origin").ok_or(Refusal::Origin)? {
            let origin = origin.strip_prefix("http://").or(origin.strip_prefix("https://"));
            if !origin.zip(host).is_some_and(|(a, b)| a.eq_ignore_ascii_case(b)) {
                return Err(Refusal::Origin);
            }
        }
        if ![Method::GET, Method::HEAD].contains(request.method()) {
            return Err(Refusal::Method);
        }
        if let Some(token) = &self.token
            && !PUBLIC_PATHS.contains(&request.uri().path())
            && !presented_token(headers).is_some_and(|it| it.ct_eq(token).into())
        {
            return Err(Refusal::Token);
        }
        Ok(())
    }

    /// The port is ignored, because `ssh -L` and NAT change it. Beyond loopback any IP address is accepted, for the
    /// same reason: only a name can be rebound.
    fn is_own(&self, authority: &str) -> bool {
        let is_port = |port: &str| port.parse::<u16>().is_ok();
        let host = authority.rsplit_once(':').filter(|(_, port)| is_port(port));
        let host = host.map_or(authority, |(host, _)| host);
        let ip = match host.strip_prefix('[').and_then(|it| it.strip_suffix(']')) {
            Some(inner) => inner.parse::<Ipv6Addr>().map(IpAddr::from),
            None => host.parse::<Ipv4Addr>().map(IpAddr::from),
        };
        let mut names = self.host_names.iter().map(String::as_str).chain(["localhost"]);
        ip.is_ok_and(|ip| !self.is_loopback || ip.to_canonical().is_loopback())
            || names.any(|name| name.eq_ignore_ascii_case(host))
    }
}

/// The middleware in front of all routes.
pub(crate) async fn guard(State(access): State<Arc<Access>>, request: Request, next: Next) -> Response {
    let mut response = match access.check(&request) {
        Ok(()) => next.run(request).await,
        Err(refusal) => refusal.into_response(),
    };
    let headers = response.headers_mut();
    // The feed's routes allow every origin, which suits only `lockstep feed`.
    headers.remove(header::ACCESS_CONTROL_ALLOW_ORIGIN);
    for (name, value) in SECURITY_HEADERS {
        headers.insert(name, HeaderValue::from_static(value));
    }
    response
}

impl IntoResponse for Refusal {
    /// The text never repeats a part of the request.
    fn into_response(self) -> Response {
        match self {
            Self::Host => {
                let text = "unknown Host: add the name to monitor.host_names or --host-name\n";
                (StatusCode::FORBIDDEN, text).into_response()
            }
            Self::Origin => {
                let text = "Origin differs from Host; a reverse proxy must pass on the Host header\n";
                (StatusCode::FORBIDDEN, text).into_response()
            }
            Self::Method => {
                let allow = [(header::ALLOW, "GET, HEAD")];
                (StatusCode::METHOD_NOT_ALLOWED, allow, "the monitor is read-only\n").into_response()
            }
            Self::Token => {
                let challenge = [(header::WWW_AUTHENTICATE, "Basic realm=\"lockstep monitor\"")];
                let text = "send the monitor's token as a bearer token, or as the password with any user name\n";
                (StatusCode::UNAUTHORIZED, challenge, text).into_response()
            }
        }
    }
}

/// The value of an optional header. `None` if it is repeated or is not text.
fn single<'a>(headers: &'a HeaderMap, name: &str) -> Option<Option<&'a str>> {
    let mut values = headers.get_all(name).iter();
    match (values.next(), values.next()) {
        (None, _) => Some(None),
        (Some(value), None) => value.to_str().ok().map(Some),
        _ => None,
    }
}

/// The bearer token (RFC 6750), or the password of basic authentication (RFC 7617).
fn presented_token(headers: &HeaderMap) -> Option<Vec<u8>> {
    let (scheme, value) = single(headers, "authorization")??.split_once(' ')?;
    if scheme.eq_ignore_ascii_case("bearer") {
        Some(value.into())
    } else if scheme.eq_ignore_ascii_case("basic") {
        let mut pair = data_encoding::BASE64.decode(value.as_bytes()).ok()?;
        let colon = pair.iter().position(|byte| *byte == b':')?;
        Some(pair.split_off(colon + 1))
    } else {
        None
    }
}

fn read_token(path: &Path) -> Result<Vec<u8>, TokenError> {
    let file = std::fs::File::open(path)?;
    let mode = file.metadata()?.permissions().mode();
    if mode & 0o007 != 0 {
        return Err(TokenError::Mode(mode & 0o777));
    }
    let mut text = Vec::new();
    file.take(4096).read_to_end(&mut text)?;
    let token = text.trim_ascii();
    if !TOKEN_BYTES.contains(&token.len()) || !token.iter().all(u8::is_ascii_graphic) {
        return Err(TokenError::Content { length: token.len() });
    }
    Ok(token.to_vec())
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOKEN: &str = "0123456789:abcdef";

    fn access(is_loopback: bool, token: Option<&str>) -> Access {
        Access { is_loopback, host_names: vec!["node1.example.com".to_owned()], token: token.map(Vec::from) }
    }

    fn check(access: &Access, path: &str, headers: &[(&str, &str)]) -> Result<(), Refusal> {
        let add = |request: axum::http::request::Builder, it: &(&str, &str)| request.header(it.0, it.1);
        let request = headers.iter().fold(Request::get(path), add);
        access.check(&request.body(axum::body::Body::empty()).unwrap())
    }

    #[test]
    fn only_own_names_and_addresses_are_accepted_on_any_port() {
        let local = access(true, None);
        let public = access(false, None);
        let host = |access, host| check(access, "/", &[("host", host)]);
        for own in ["localhost", "LOCALHOST:8080", "127.0.0.2:1", "[::1]", "[::1]:9190", "node1.example.com:443"] {
            assert_eq!(host(&local, own), Ok(()), "{own}");
        }
        for foreign in [
            "",
            "evil.example",
            "localhost.evil.example",
            "127.0.0.1.evil.example:9190",
            "localhost:1@evil.example",
            "::1",
        ] {
            assert_eq!(host(&local, foreign), Err(Refusal::Host), "{foreign}");
            assert_eq!(host(&public, foreign), Err(Refusal::Host), "{foreign}");
        }
        for address in ["10.0.0.1:9190", "0.0.0.0:9190", "[2001:db8::1]"] {
            assert_eq!(host(&local, address), Err(Refusal::Host), "{address}");
            assert_eq!(host(&public, address), Ok(()), "{address}");
        }
        assert_eq!(check(&local, "/", &[]), Ok(()));
        let own = ("host", "localhost");
        assert_eq!(check(&local, "/", &[own, own]), Err(Refusal::Host));
        assert_eq!(check(&local, "http://evil.example/", &[own]), Err(Refusal::Host));
    }

    #[test]
    fn origin_must_equal_the_host_with_its_port() {
        let access = access(true, None);
        let origin = |origin| check(&access, "/", &[("host", "localhost:8080"), ("origin", origin)]);
        assert_eq!(origin("http://localhost:8080"), Ok(()));
        assert_eq!(origin("https://localhost:8080"), Ok(()));
        for foreign in
            ["null", "", "localhost:8080", "http://localhost:3000", "http://localhost", "http://evil.example:8080"]
        {
            assert_eq!(origin(foreign), Err(Refusal::Origin), "{foreign}");
        }
        assert_eq!(check(&access, "/", &[("origin", "null")]), Err(Refusal::Origin));
    }

    #[test]
    fn token_is_required_except_for_health_checks() {
        let access = access(false, Some(TOKEN));
        let with = |value: &str| check(&access, "/metrics", &[("authorization", value)]);
        let basic = |pair: &str| format!("Basic {}", data_encoding::BASE64.encode(pair.as_bytes()));
        assert_eq!(with(&format!("Bearer {TOKEN}")), Ok(()));
        assert_eq!(with(&basic(&format!("anyone:{TOKEN}"))), Ok(()));
        let wrong = [
            format!("Bearer {TOKEN}0"),
            format!("Bearer {}", &TOKEN[..16]),
            format!("Digest {TOKEN}"),
            basic(TOKEN),
            basic(":"),
        ];
        for wrong in wrong.iter().map(String::as_str).chain(["Bearer ", "Basic !", TOKEN]) {
            assert_eq!(with(wrong), Err(Refusal::Token), "{wrong}");
        }
        for path in ["/", "/api/state", "/feed/", "/feed/ready", "/ready/../metrics"] {
            assert_eq!(check(&access, path, &[]), Err(Refusal::Token), "{path}");
        }
        for path in PUBLIC_PATHS {
            assert_eq!(check(&access, path, &[]), Ok(()));
        }
    }

    #[test]
    fn only_web_addresses_become_links() {
        for (entry, is_valid) in [("2=https://a/?b=c", true), ("2=javascript:a()", false), ("http://a/", false)] {
            let config = MonitorConfig { consoles: vec![entry.to_owned()], ..MonitorConfig::default() };
            assert_eq!(Access::new(&config).is_ok(), is_valid, "{entry}");
        }
    }

    #[test]
    fn public_address_needs_a_private_token_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("token");
        let mut config = MonitorConfig { listen: "0.0.0.0:9190".parse().unwrap(), ..MonitorConfig::default() };
        assert!(Access::new(&config).err().unwrap().to_string().contains("requires a token"));
        config.token_file = Some(path.clone());
        let with = |text: &str, mode| {
            std::fs::write(&path, text).unwrap();
            std::fs::set_permissions(&path, PermissionsExt::from_mode(mode)).unwrap();
            Access::new(&config).map(|access| access.token).map_err(|error| error.to_string())
        };
        assert_eq!(with(&format!("{TOKEN}\n"), 0o640), Ok(Some(TOKEN.into())));
        assert!(with(TOKEN, 0o644).unwrap_err().contains("chmod"));
        assert!(with("\n", 0o600).unwrap_err().contains("0 bytes"));
        assert!(with(&format!("{TOKEN}\n{TOKEN}"), 0o600).is_err());
    }
}
