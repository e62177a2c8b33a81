//! Chooses the proxy for the API server by the rules of kubectl.
//!
//! kube's own choice is unusable, because it compares `NO_PROXY` with the address of the proxy.

use std::env;
use std::net::IpAddr;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use anyhow::{Result, anyhow};
use http::Uri;
use ipnet::IpNet;

/// Returns the proxy for this server. `configured` is the kubeconfig's `proxy-url`, which always applies.
/// `variable` reads the environment.
pub fn choose(
    server: &Uri,
    configured: Option<&str>,
    variable: impl Fn(&str) -> Option<String>,
) -> Result<Option<Uri>> {
    if let Some(proxy) = configured.filter(|proxy| !proxy.is_empty()) {
        return parse(proxy, "proxy-url in the kubeconfig").map(Some);
    }
    let read = |name: &str| {
        [name.to_owned(), name.to_lowercase()]
            .iter()
            .filter_map(|name| variable(name))
            .find(|value| !value.is_empty())
    };
    let is_plain = server.scheme_str() == Some("http");
    let (name, default_port) = if is_plain { ("HTTP_PROXY", 80) } else { ("HTTPS_PROXY", 443) };
    let host = server.host().unwrap_or_default().trim_matches(['[', ']']).to_lowercase();
    let port = server.port_u16().unwrap_or(default_port);
    let is_loopback = host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    let exceptions = read("NO_PROXY").unwrap_or_default().to_lowercase();
    if is_loopback || exceptions.split(',').any(|entry| matches(entry.trim(), &host, port)) {
        return Ok(None);
    }
    read(name).map(|proxy| parse(&proxy, name)).transpose()
}

/// Restarts the process without those entries of `NO_PROXY` on which kube fails, such as the empty one after
/// a trailing comma. Safe Rust cannot change the environment of a running process. Call it first in `main`.
pub fn restart_with_valid_no_proxy() {
    let is_valid = |entry: &&str| {
        entry.parse::<IpNet>().is_ok()
            || entry.parse::<IpAddr>().is_ok()
            || entry.parse::<Uri>().is_ok_and(|uri| uri.host().is_some())
    };
    let cleaned = ["NO_PROXY", "no_proxy"].into_iter().filter_map(|name| {
        let value = env::var(name).ok().filter(|value| !value.is_empty() && value != "*")?;
        let entries: Vec<&str> = value.split(',').map(str::trim).collect();
        let valid: Vec<&str> = entries.iter().copied().filter(is_valid).collect();
        let all = entries.contains(&"*").then(|| "*".to_owned());
        (valid.len() < entries.len()).then(|| (name, all.unwrap_or_else(|| valid.join(","))))
    });
    let (cleaned, mut args) = (cleaned.collect::<Vec<_>>(), env::args_os());
    if !cleaned.is_empty()
        && let (Ok(program), Some(name)) = (env::current_exe(), args.next())
    {
        // If this fails, kube reports the invalid entry.
        let _ = Command::new(program).arg0(name).args(args).envs(cleaned).exec();
    }
}

/// Whether an entry of `NO_PROXY` covers this host and port.
fn matches(entry: &str, host: &str, port: u16) -> bool {
    let address = host.parse::<IpAddr>().ok();
    if let Ok(network) = entry.parse::<IpNet>() {
        return address.is_some_and(|address| network.contains(&address));
    }
    let name = match entry.rsplit_once(':') {
        _ if entry.parse::<IpAddr>().is_ok() => entry,
        Some((name, number)) if number.parse() == Ok(port) => name,
        _ => entry,
    };
    if let Ok(named) = name.trim_matches(['[', ']']).parse::<IpAddr>() {
        return address == Some(named);
    }
    match name.strip_prefix('*').unwrap_or(name) {
        "" => name == "*",
        suffix if suffix.starts_with('.') => host.ends_with(suffix),
        domain => host == domain || host.ends_with(&format!(".{domain}")),
    }
}

fn parse(proxy: &str, source: &str) -> Result<Uri> {
    let (scheme, address) = proxy.split_once("://").unwrap_or(("http", proxy));
    // The proxy resolves the server's name with either spelling.
    let scheme = if scheme == "socks5h" { "socks5" } else { scheme };
    let uri = format!("{scheme}://{address}").parse().ok();
    // The message omits the value, because it can contain a password.
    uri.filter(|_| ["http", "https", "socks5"].contains(&scheme)).ok_or_else(|| {
        anyhow!("{source} is not a proxy URL. Use http://, https:// or socks5://HOST:PORT")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chosen(
        server: &str,
        configured: Option<&str>,
        variables: &[(&str, &str)],
    ) -> Result<String> {
        let variable = |name: &str| {
            variables.iter().find(|(key, _)| *key == name).map(|(_, value)| (*value).to_owned())
        };
        let proxy = choose(&server.parse()?, configured, variable)?;
        Ok(proxy.map(|proxy| proxy.to_string()).unwrap_or_default())
    }

    #[test]
    fn no_proxy_is_compared_with_the_server() {
        for (server, exceptions, is_proxied) in [
            ("api.corp.example:6443", "", true),
            ("api.corp.example:6443", "*", false),
            ("api.corp.example:6443", "proxy.example", true),
            ("api.corp.example:6443", "a, CORP.example,", false),
            ("api.corp.example:6443", "orp.example", true),
            ("api.corp.example:6443", "*.corp.example", false),
            ("corp.example", ".corp.example", true),
            ("api.corp.example:6443", "corp.example:6443", false),
            ("api.corp.example:6443", "corp.example:443", true),
            ("10.1.2.3", "10.0.0.0/8", false),
            ("10.1.2.3", "*", false),
            ("10.1.2.3", "10.1.2.3:443", false),
            ("11.1.2.3", "10.0.0.0/8", true),
            ("[fd00::1]:6443", "fd00::1", false),
            ("[fd00::1]:6443", "[fd00::1]:6443", false),
            ("[fd00::1]:6443", "fd00::/8", false),
            ("localhost:6443", "", false),
            ("127.0.0.2:6443", "", false),
            ("[::1]:6443", "", false),
        ] {
            let variables = [("https_proxy", "proxy.example:3128"), ("NO_PROXY", exceptions)];
            let expected = if is_proxied { "http://proxy.example:3128/" } else { "" };
            let found = chosen(&format!("https://{server}"), None, &variables).unwrap();
            assert_eq!(found, expected, "{server} with NO_PROXY={exceptions}");
        }
    }

    #[test]
    fn the_proxy_of_the_kubeconfig_always_applies() {
        let variables = [("HTTPS_PROXY", "http://other"), ("NO_PROXY", "*")];
        let found = chosen("https://127.0.0.1", Some("socks5h://bastion:1080"), &variables);
        assert_eq!(found.unwrap(), "socks5://bastion:1080/");
    }

    #[test]
    fn an_invalid_proxy_is_named_without_its_password() {
        let error = chosen("https://api", None, &[("HTTPS_PROXY", "ftp://ann:secret@proxy")]);
        let error = error.unwrap_err().to_string();
        assert!(error.starts_with("HTTPS_PROXY") && !error.contains("secret"), "{error}");
    }
}
