//! Finds the rules with which a proxy keeps visitors out, so that an override file opens no port in its place.
//!
//! A rule is recognised by its form, wherever it stands. The text can therefore also be a template,
//! a label, or a command that writes the settings.

use std::path::Path;
use std::sync::LazyLock;

use regex::bytes::{Regex, RegexBuilder};

/// The first group of each is the rule's name. A space stands for any white space.
const RULES: [&str; 18] = [
    // nginx
    r"\b(auth_(?:basic|request|jwt|digest|pam|ldap|gss)|ssl_verify_client|secure_link(?:_secret)?|valid_referers|limit_except|access_by_lua\w*|js_access)\b",
    r#"\b(deny) ["']?(?:all\b|from\b|unix:|[\d$%{:]|[a-f\d]+:)"#,
    r#"(?:^|[;{}"'&]|/[ai]\\?)\s*(internal)\s*;"#,
    r#"\b(return) ["']?(?:[45]\d\d\b|\$\{|\{\{)"#,
    r"\b(if)\s*\(\s*\$(?:cookie_|remote_|ssl_client|http_(?:authorization|cookie))",
    r"\b(network_access)=internal",
    // Apache
    r"\b(authtype|authuserfile|sslverifyclient|sslrequire)\b",
    r"\b(require) (?:all denied|valid-user|user|group|ip|host|local|not|env|expr|method|claim|\w+-\w+|\$\{)",
    r"\b(allow) from\b",
    r"\b(rewriterule) .*[\[,]\s*(?:f|g|forbidden|gone|r=4\d\d)\s*[\],]",
    r"\b(redirect(?:match)?) (?:4\d\d|gone)\b",
    r"\b(order) (?:allow,\s*deny|mutual-failure)",
    // HAProxy
    r"\b((?:http|tcp)-re(?:quest|sponse) (?:\w+ )?(?:auth|deny|reject|tarpit|silent-drop|return status 4\d\d))\b",
    r"\b(http_auth\w*|reqi?deny|verify required|block (?:if|unless)|acl \S+ src|src -f)\b|\{ (src) ",
    // Caddy and Traefik
    r"\b((?:basic|digest|forward|client)_?auth(?:entication)?|http_basic|ip(?:allow|white)list|sourcerange|auth\.(?:basic|digest|forward)|authorize with)\b",
    r"(?:^|[\s.])(respond|error)[ \t=](?:[^;\n]*[ \t])?4\d\d[ \t]*(?:$|[{}])",
    r"(?:^|[{.])\s*(abort)\b|(?:^|[\s.])(remote_ip|client_ip)[ \t=]|\b(clientip)\(",
    // A middleware from a file or a plugin can be of any kind.
    r"\bmiddlewares=.*?([\w-]+@file)|\bmiddlewares\.[\w-]+\.(plugin)\b|^\s*(plugin):",
];
/// Rules that are turned off, or that only concern hidden files, error pages or other directories.
const HARMLESS: [&str; 10] = [
    r#"\b(?:auth_\w+|ssl_verify_client) ["']?off["']?\s*;"#,
    r"\blocation (?:[=~*]+\s*)?/(?:40\d|50[\dx])\.html\s*\{[^{}]*\}",
    r#"<files(?:match| ~)? "?(?:\.ht\w*\*?|\^\\\.\w*)"?>[^<]*"#,
    r#"<directory "?/"?>\s*(?:(?:allowoverride|options) \w+\s*)*require all denied"#,
    r"\border allow,\s*deny allow from all\b",
    r"\blocation ~\*? /\\\.(?:\w*|\([\w|]+\)|\(\?!well-known\S*)\s*\{[^{}]*\}",
    r#"\b(?:redirectmatch 404 /\\\.\w*|rewriterule "?\(\^\|/\)\\\."? - \[f\])[\t\x20]*$"#,
    r"\bserver\s*\{(?:\s*(?:listen|server_name|ssl_certificate\w*) [^;{}]*;)*\s*return 4[04]4\s*;",
    r"\blocation @\w+\s*\{\s*return 5\d\d\b",
    r"\b(?:authtype none|sslverifyclient none|allow from all)\b",
];
const SERVERS: [&str; 7] = ["nginx", "openresty", "apache", "httpd", "haproxy", "caddy", "traefik"];
const ENDINGS: [&str; 6] = [".conf", ".template", ".tmpl", ".htaccess", "htpasswd", "Caddyfile"];
/// These directories of a server have no settings.
const DATA: [&str; 9] = ["html", "htdocs", "www", "log", "logs", "cache", "certs", "ssl", "run"];

static PATTERNS: LazyLock<[Vec<Regex>; 2]> =
    LazyLock::new(|| [compile(&RULES), compile(&HARMLESS)]);

fn compile(all: &[&str]) -> Vec<Regex> {
    let compiled = all.iter().map(|it| {
        let text = it.replace("[ ", r"[\x20").replace(' ', r"\s+");
        RegexBuilder::new(&text).unicode(false).case_insensitive(true).multi_line(true).build()
    });
    compiled.collect::<Result<_, _>>().expect("the patterns are valid")
}

/// Whether a container's path may hold the settings of a web server.
pub(crate) fn is_server_setting(path: &Path) -> bool {
    let text = path.to_string_lossy();
    let is_data = path.iter().any(|part| DATA.iter().any(|it| part == *it));
    let is_own = SERVERS.iter().any(|it| text.contains(it))
        && (text.contains("/etc/") || text.contains("/conf"));
    ENDINGS.iter().any(|it| text.ends_with(it))
        || text.starts_with("/docker-entrypoint")
        || (is_own && !is_data)
}

/// The name of the text's first rule, without its arguments, which may be passwords.
pub(crate) fn first_rule(text: &str) -> Option<String> {
    let [rules, harmless] = &*PATTERNS;
    let code = Vec::from_iter(text.lines().map(without_comment)).join("\n");
    let code = code.replace("\\n", " ").replace("\\t", " ").into_bytes();
    let code = harmless.iter().fold(code, |code, it| it.replace_all(&code, b" ").into_owned());
    let found = rules.iter().filter_map(|it| it.captures(&code)?.iter().skip(1).flatten().next());
    Some(String::from_utf8_lossy(found.min_by_key(|it| it.start())?.as_bytes()).into_owned())
}

fn without_comment(line: &str) -> &str {
    let (mut quote, mut previous) = (None, ' ');
    for (at, next) in line.char_indices() {
        match (next, quote) {
            ('#', None) if " \t;{}".contains(previous) => return &line[..at],
            ('"' | '\'', None) => quote = Some(next),
            _ if quote == Some(next) && previous != '\\' => quote = None,
            _ => {}
        }
        previous = next;
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_servers_rules_are_found_by_name() {
        for (text, expected) in [
            ("add_header A '#'; auth_basic\n\"off limits\";", "auth_basic"),
            ("location /a { internal; } location /b { return 403; }", "internal"),
            (r"location ~ /\. { deny all; } deny 10.0.0.1;", "deny"),
            (r"printf '# a\ndeny all;' >a.conf", "deny"),
            ("AuthType Basic\nRequire valid-user", "AuthType"),
            ("RewriteRule ^a - [L,F]", "RewriteRule"),
            ("http-request auth unless { http_auth(a) }", "http-request auth"),
            ("tcp-request connection reject", "tcp-request connection reject"),
            ("@a not remote_ip 10.0.0.1\nrespond @a \"no\" 403\nabort", "remote_ip"),
            ("traefik.http.middlewares.a.basicAuth.users=b", "basicAuth"),
            ("--entrypoints.a.http.middlewares=b,c@file", "c@file"),
            ("auth_basic off; # deny all;\nadd_header X-Frame-Options DENY;", ""),
            ("server { return 404; } server { return 301 /a; error_page 404 /a; }", ""),
            ("<Files \".ht*\">\nRequire all denied\n</Files>\nRequire all granted", ""),
            ("<A>\nOrder allow,deny\n</A>\nOrder allow,deny\nAllow from all", "Order"),
            (r"location ~* /\.(?!well-known\/) { deny all; }", ""),
            (r"location ~ /\.(git|env) { return 404; }", ""),
            (r"location ~ /\.git|/staff { deny all; }", "deny"),
            ("RedirectMatch 404 /\\.git\nRewriteRule \"(^|/)\\.\" - [F]", ""),
            ("location @down { return 503; } location /a { return 302 /b; }", ""),
            ("tls internal\nrespond /up 200\nheader_up A {remote_host}", ""),
        ] {
            assert_eq!(first_rule(text).unwrap_or_default(), expected, "{text}");
        }
    }
}
