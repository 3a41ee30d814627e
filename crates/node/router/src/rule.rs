//! Routing rules in Traefik v2 and v3 syntax, such as ``Host(`shop.example.org`) && !PathPrefix(`/admin`)``.

use gantry_model::overlay::Subnet;
use http::{HeaderMap, HeaderName, Method};
use regex::{Regex, RegexBuilder};
use std::net::IpAddr;

/// Maximum nesting depth of parentheses and negations.
const MAX_DEPTH: usize = 32;
/// Maximum size of a compiled regular expression, in bytes.
const MAX_REGEX_SIZE: usize = 1 << 20;

/// A condition that a request must satisfy to match a route.
#[derive(Debug, Clone)]
pub enum Rule {
    /// Matches if all of the rules match.
    All(Vec<Rule>),
    /// Matches if any of the rules matches.
    Any(Vec<Rule>),
    /// Matches if the inner rule does not.
    Not(Box<Rule>),
    /// Matches an exact lowercase hostname.
    Host(String),
    /// Matches the hostname against a regular expression.
    HostPattern(Regex),
    /// Matches an exact path.
    Path(String),
    /// Matches paths that start with a prefix.
    PathPrefix(String),
    /// Matches a path and its subpaths. For example, `/api` matches `/api/users` but not `/apidocs`.
    Below(String),
    /// Matches the path against a regular expression.
    PathPattern(Regex),
    /// Matches an HTTP method.
    Method(Method),
    /// Matches a header with an exact value.
    Header(HeaderName, String),
    /// Matches a header value against a regular expression.
    HeaderPattern(HeaderName, Regex),
    /// Matches a query parameter with the given value, or with any value if `None`.
    Query(String, Option<String>),
    /// Matches a query parameter's value against a regular expression.
    QueryPattern(String, Regex),
    /// Matches clients in a subnet.
    Client(Subnet),
}

/// An invalid rule, regular expression or subnet.
#[derive(Debug, Clone, thiserror::Error)]
pub enum RuleError {
    /// Text follows the end of the rule.
    #[error("unexpected {0:?}")]
    Trailing(String),
    /// Parentheses or negations are nested too deeply.
    #[error("the rule is nested more than {MAX_DEPTH} levels deep")]
    TooDeep,
    /// A closing parenthesis is missing.
    #[error("unclosed parenthesis")]
    UnclosedParenthesis,
    /// A matcher such as `Host(...)` was expected. Holds the text found instead.
    #[error("expected a matcher such as Host(`a.example`) at {0:?}")]
    ExpectedMatcher(String),
    /// No matcher has this name.
    #[error("unknown matcher {0}(…)")]
    UnknownMatcher(String),
    /// A matcher argument is not followed by `,` or `)`. Holds the matcher's name.
    #[error("expected `,` or `)` in {0}(…)")]
    ExpectedSeparator(String),
    /// An argument of this matcher is not quoted.
    #[error("the arguments of {0}(…) must be quoted with `backticks`")]
    UnquotedValue(String),
    /// An argument of this matcher has no closing quote.
    #[error("missing closing quote in {0}(…)")]
    UnclosedQuote(String),
    /// This matcher has no arguments.
    #[error("{0}() requires an argument")]
    NoValue(String),
    /// This matcher needs exactly two arguments.
    #[error("{0}(…) takes a name and a value")]
    ExpectedPair(String),
    /// An invalid header name.
    #[error("invalid header name {0:?}")]
    HeaderName(String),
    /// An invalid HTTP method.
    #[error("invalid HTTP method {0:?}")]
    Method(String),
    /// An invalid IP address or subnet.
    #[error("invalid IP address or subnet {0:?}")]
    Network(String),
    /// A regular expression that does not compile.
    #[error("regular expression {0:?} is invalid or too large")]
    Pattern(String),
    /// A placeholder in this pattern has no closing brace.
    #[error("a placeholder in {0:?} is not closed")]
    UnclosedPlaceholder(String),
}

/// The request attributes that rules match against.
#[derive(Debug, Clone, Copy)]
pub struct MatchInput<'r> {
    /// The lowercase hostname, without the port.
    pub host: &'r str,
    /// The normalized, decoded request path.
    pub path: &'r str,
    /// The raw query string, if any.
    pub query: Option<&'r str>,
    /// The request method.
    pub method: &'r Method,
    /// The request headers.
    pub headers: &'r HeaderMap,
    /// The client's IP address.
    pub client: IpAddr,
}

impl Rule {
    /// Returns whether the rule matches a request.
    pub fn takes(&self, asked: &MatchInput<'_>) -> bool {
        match self {
            Self::All(rules) => rules.iter().all(|rule| rule.takes(asked)),
            Self::Any(rules) => rules.iter().any(|rule| rule.takes(asked)),
            Self::Not(rule) => !rule.takes(asked),
            Self::Host(host) => host == asked.host,
            Self::HostPattern(pattern) => pattern.is_match(asked.host),
            Self::Path(path) => path == asked.path,
            Self::PathPrefix(prefix) => asked.path.starts_with(prefix.as_str()),
            Self::Below(dir) => is_below(asked.path, dir),
            Self::PathPattern(pattern) => pattern.is_match(asked.path),
            Self::Method(method) => method == asked.method,
            Self::Header(name, value) => {
                asked.headers.get_all(name).iter().any(|given| given.as_bytes() == value.as_bytes())
            }
            Self::HeaderPattern(name, pattern) => {
                let mut given = asked.headers.get_all(name).iter().filter_map(|value| value.to_str().ok());
                given.any(|value| pattern.is_match(value))
            }
            Self::Query(name, value) => {
                pairs(asked.query).any(|(n, v)| n == name && value.as_ref().is_none_or(|value| v == value))
            }
            Self::QueryPattern(name, pattern) => {
                pairs(asked.query).any(|(n, v)| n == name && pattern.is_match(v))
            }
            Self::Client(network) => network.contains(asked.client),
        }
    }

    /// If the rule can match only a fixed list of hostnames, returns that list. Returns `None` if the rule
    /// might match other hosts.
    pub fn hosts(&self) -> Option<Vec<&str>> {
        match self {
            Self::Host(host) => Some(vec![host]),
            Self::All(rules) => rules.iter().find_map(Self::hosts),
            Self::Any(rules) => {
                let each = rules.iter().map(Self::hosts).collect::<Option<Vec<_>>>()?;
                Some(each.into_iter().flatten().collect())
            }
            _ => None,
        }
    }

    /// Returns the path or path prefix that every matching request has, if the rule requires one.
    pub fn path(&self) -> Option<&str> {
        match self {
            Self::Path(path) | Self::PathPrefix(path) | Self::Below(path) => Some(path),
            Self::All(rules) => rules.iter().find_map(Self::path),
            _ => None,
        }
    }

    /// Returns whether the rule contains the hostname `host` or a pattern that matches `host`. Patterns that
    /// match every hostname are ignored.
    pub fn names(&self, host: &str) -> bool {
        match self {
            Self::Host(own) => own == host,
            Self::HostPattern(pattern) => pattern.is_match(host) && !pattern.is_match("any.invalid"),
            Self::All(rules) | Self::Any(rules) => rules.iter().any(|rule| rule.names(host)),
            _ => false,
        }
    }

    /// Parses a rule in Traefik syntax.
    ///
    /// # Errors
    ///
    /// Fails if the syntax is invalid, the rule is nested too deeply, or a matcher is unknown or has invalid
    /// arguments.
    pub fn parse(text: &str) -> Result<Self, RuleError> {
        let mut reader = Reader { rest: text, depth: 0 };
        let rule = reader.any()?;
        match reader.rest.trim_start() {
            "" => Ok(rule),
            rest => Err(RuleError::Trailing(rest.to_owned())),
        }
    }
}

/// Returns whether `path` is `dir` or one of its subpaths.
pub fn is_below(path: &str, dir: &str) -> bool {
    let dir = dir.trim_end_matches('/');
    path.strip_prefix(dir).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

fn pairs(query: Option<&str>) -> impl Iterator<Item = (&str, &str)> {
    query.unwrap_or_default().split('&').map(|pair| pair.split_once('=').unwrap_or((pair, "")))
}

/// Compiles a size-limited regular expression that matches in linear time.
///
/// # Errors
///
/// Returns [`RuleError::Pattern`] if the syntax is invalid or the compiled size exceeds 1 MiB.
pub fn pattern(text: &str) -> Result<Regex, RuleError> {
    RegexBuilder::new(text)
        .size_limit(MAX_REGEX_SIZE)
        .build()
        .map_err(|_| RuleError::Pattern(text.to_owned()))
}

struct Reader<'t> {
    rest: &'t str,
    depth: usize,
}

impl<'t> Reader<'t> {
    fn eat(&mut self, word: &str) -> bool {
        self.rest = self.rest.trim_start();
        match self.rest.strip_prefix(word) {
            Some(rest) => {
                self.rest = rest;
                true
            }
            None => false,
        }
    }

    fn any(&mut self) -> Result<Rule, RuleError> {
        let mut rules = vec![self.all()?];
        while self.eat("||") {
            rules.push(self.all()?);
        }
        Ok(one_or(rules, Rule::Any))
    }

    fn all(&mut self) -> Result<Rule, RuleError> {
        let mut rules = vec![self.one()?];
        while self.eat("&&") {
            rules.push(self.one()?);
        }
        Ok(one_or(rules, Rule::All))
    }

    fn one(&mut self) -> Result<Rule, RuleError> {
        self.depth += 1;
        if self.depth > MAX_DEPTH {
            return Err(RuleError::TooDeep);
        }
        let rule = if self.eat("!") {
            Rule::Not(Box::new(self.one()?))
        } else if self.eat("(") {
            let inner = self.any()?;
            if !self.eat(")") {
                return Err(RuleError::UnclosedParenthesis);
            }
            inner
        } else {
            self.matcher()?
        };
        self.depth -= 1;
        Ok(rule)
    }

    fn matcher(&mut self) -> Result<Rule, RuleError> {
        let end = self.rest.find(|c: char| !c.is_ascii_alphanumeric()).unwrap_or(self.rest.len());
        let (name, rest) = self.rest.split_at(end);
        self.rest = rest;
        if name.is_empty() || !self.eat("(") {
            return Err(RuleError::ExpectedMatcher(format!("{name}{rest}")));
        }
        let mut values = Vec::new();
        while !self.eat(")") {
            if !values.is_empty() && !self.eat(",") {
                return Err(RuleError::ExpectedSeparator(name.to_owned()));
            }
            values.push(self.value(name)?);
        }
        matcher(name, &values)
    }

    fn value(&mut self, name: &str) -> Result<&'t str, RuleError> {
        self.rest = self.rest.trim_start();
        let quote = self.rest.chars().next().filter(|c| matches!(c, '`' | '"' | '\''));
        let quote = quote.ok_or_else(|| RuleError::UnquotedValue(name.to_owned()))?;
        let text = &self.rest[1..];
        let end = text.find(quote).ok_or_else(|| RuleError::UnclosedQuote(name.to_owned()))?;
        self.rest = &text[end + 1..];
        Ok(&text[..end])
    }
}

fn one_or(mut rules: Vec<Rule>, many: fn(Vec<Rule>) -> Rule) -> Rule {
    match rules.pop() {
        Some(rule) if rules.is_empty() => rule,
        last => many(rules.into_iter().chain(last).collect()),
    }
}

fn matcher(name: &str, values: &[&str]) -> Result<Rule, RuleError> {
    let header = |name: &str| name.parse::<HeaderName>().map_err(|_| RuleError::HeaderName(name.to_owned()));
    let pair = || match values {
        [name, value] => Ok((*name, *value)),
        _ => Err(RuleError::ExpectedPair(name.to_owned())),
    };
    let each = |make: &dyn Fn(&str) -> Result<Rule, RuleError>| -> Result<Rule, RuleError> {
        if values.is_empty() {
            return Err(RuleError::NoValue(name.to_owned()));
        }
        Ok(one_or(values.iter().map(|value| make(value)).collect::<Result<_, _>>()?, Rule::Any))
    };
    match name {
        "Host" | "HostHeader" => each(&|host| Ok(Rule::Host(host.to_ascii_lowercase()))),
        "HostRegexp" => each(&|text| Ok(Rule::HostPattern(named_pattern(text, "[^.]+")?))),
        // In Traefik v2, paths may contain named placeholders.
        "Path" => each(&|path| match path.contains('{') {
            true => Ok(Rule::PathPattern(named_pattern(path, "[^/]+")?)),
            false => Ok(Rule::Path(path.to_owned())),
        }),
        "PathPrefix" => each(&|path| match path.contains('{') {
            true => {
                let whole = named_pattern(path, "[^/]+")?;
                Ok(Rule::PathPattern(pattern(whole.as_str().trim_end_matches('$'))?))
            }
            false => Ok(Rule::PathPrefix(path.to_owned())),
        }),
        "PathRegexp" => each(&|text| Ok(Rule::PathPattern(pattern(text)?))),
        "Method" => each(&|word| {
            let method = word.to_ascii_uppercase().parse().map_err(|_| RuleError::Method(word.to_owned()))?;
            Ok(Rule::Method(method))
        }),
        "Header" | "Headers" => pair().and_then(|(n, v)| Ok(Rule::Header(header(n)?, v.to_owned()))),
        "HeaderRegexp" | "HeadersRegexp" => {
            pair().and_then(|(n, v)| Ok(Rule::HeaderPattern(header(n)?, pattern(v)?)))
        }
        "Query" => match values {
            [name, value] => Ok(Rule::Query((*name).to_owned(), Some((*value).to_owned()))),
            // Traefik v2 uses a single `name=value` argument.
            _ => each(&|text| {
                let (name, value) = text.split_once('=').map_or((text, None), |(n, v)| (n, Some(v)));
                Ok(Rule::Query(name.to_owned(), value.map(str::to_owned)))
            }),
        },
        "QueryRegexp" => pair().and_then(|(n, v)| Ok(Rule::QueryPattern(n.to_owned(), pattern(v)?))),
        "ClientIP" => each(&|text| Ok(Rule::Client(network(text)?))),
        _ => Err(RuleError::UnknownMatcher(name.to_owned())),
    }
}

/// Parses a CIDR subnet or a single IP address.
///
/// # Errors
///
/// Returns [`RuleError::Network`] if `text` is neither.
pub fn network(text: &str) -> Result<Subnet, RuleError> {
    Subnet::parse_range(text).map_err(|_| RuleError::Network(text.to_owned()))
}

/// Compiles a Traefik pattern into a regular expression. If `text` contains `{name:expression}` or `{name}`
/// placeholders (Traefik v2 syntax), everything outside the placeholders is matched literally. If `text` has
/// no placeholders, all of `text` is a regular expression (Traefik v3 syntax).
fn named_pattern(text: &str, any: &str) -> Result<Regex, RuleError> {
    // Braces also delimit repetitions (`{1,3}`) and the arguments of escapes (`\p{L}`).
    let has_parts = text.match_indices('{').any(|(at, _)| {
        !["\\", "\\p", "\\P", "\\x"].iter().any(|escape| text[..at].ends_with(escape))
            && text[at + 1..].starts_with(|c: char| c.is_alphabetic() || c == '_')
    });
    if !has_parts {
        return pattern(text);
    }
    let mut whole = "^".to_owned();
    let mut rest = text;
    while let Some(from) = rest.find('{') {
        whole.push_str(&regex::escape(&rest[..from]));
        let mut open = 0usize;
        let end = rest[from..].char_indices().find_map(|(at, c)| {
            open = if c == '{' {
                open + 1
            } else if c == '}' {
                open - 1
            } else {
                open
            };
            (open == 0).then_some(from + at)
        });
        let end = end.ok_or_else(|| RuleError::UnclosedPlaceholder(text.to_owned()))?;
        let part = rest[from + 1..end].split_once(':').map_or(any, |(_, expression)| expression);
        whole.push_str(&format!("(?:{part})"));
        rest = &rest[end + 1..];
    }
    whole.push_str(&regex::escape(rest));
    whole.push('$');
    pattern(&whole)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn takes(rule: &str, url: &str) -> bool {
        let rule = Rule::parse(rule).unwrap_or_else(|reason| panic!("{rule}: {reason}"));
        let (host, path) = url.split_at(url.find('/').expect("a path"));
        let (path, query) = path.split_once('?').map_or((path, None), |(path, query)| (path, Some(query)));
        let mut headers = HeaderMap::new();
        headers.insert("x-canary", "yes".parse().expect("a value"));
        let client = IpAddr::from([10, 1, 2, 3]);
        rule.takes(&MatchInput { host, path, query, method: &Method::GET, headers: &headers, client })
    }

    #[test]
    fn rules_that_people_write_are_understood() {
        for (rule, url, expected) in [
            ("Host(`a.example`)", "a.example/", true),
            ("Host(`A.Example`)", "b.example/", false),
            ("Host(`a.example`, `b.example`)", "b.example/x", true),
            ("Host(`a.example`) || Host(`b.example`)", "b.example/x", true),
            ("Host(`a.example`) && PathPrefix(`/api`)", "a.example/api/1", true),
            ("Host(`a.example`) && PathPrefix(`/api`)", "a.example/", false),
            ("Host(`a.example`) && !PathPrefix(`/api`)", "a.example/", true),
            ("!(Host(`a.example`) || Path(`/x`))", "b.example/x", false),
            ("PathPrefix(`/`) && Method(`GET`, `post`)", "b.example/x", true),
            ("Header(`X-Canary`, `yes`)", "b.example/x", true),
            ("HeadersRegexp(`x-canary`, `^n`)", "b.example/x", false),
            ("Query(`a`, `1`)", "b.example/x?b=2&a=1", true),
            ("Query(`a=2`)", "b.example/x?b=2&a=1", false),
            ("ClientIP(`10.0.0.0/8`)", "b.example/", true),
            ("ClientIP(`10.0.0.1`)", "b.example/", false),
            ("HostRegexp(`^.+\\.example$`)", "b.example/", true),
            ("HostRegexp(`{sub:[a-z]+}.example`)", "b.example/", true),
            ("HostRegexp(`{sub:[a-z]{2,}}.example`)", "b.example/", false),
            ("HostRegexp(`^[a-z]{1,3}\\.example$`)", "abc.example/", true),
            ("HostRegexp(`^[a-z]{1,3}\\.example$`)", "abcd.example/", false),
            ("HostRegexp(`^\\x{61}{2}\\.[a-z]{2,}$`)", "aa.example/", true),
            ("Path(`/users/{id}`)", "b.example/users/7", true),
            ("Path(`/users/{id:[0-9]+}`)", "b.example/users/x", false),
            ("PathPrefix(`/users/{id}`)", "b.example/users/x/y", true),
            ("PathRegexp(`\\.(png|jpg)$`)", "b.example/a.png", true),
            ("Host(\"a.example\")", "a.example/", true),
        ] {
            assert_eq!(takes(rule, url), expected, "{rule} {url}");
        }
    }

    #[test]
    fn wrong_rules_say_what_is_wrong() {
        for (rule, part) in [
            ("", "expected a matcher such as Host"),
            ("Host(a.example)", "backticks"),
            ("Host(`a.example`", "expected `,` or `)`"),
            ("Host(`a.example", "missing closing quote"),
            ("Host(`a`) Host(`b`)", "unexpected"),
            ("(Host(`a`)", "unclosed parenthesis"),
            ("Hots(`a`)", "unknown matcher Hots(…)"),
            ("PathRegexp(`(`)", "regular expression"),
            ("ClientIP(`300.1.1.1`)", "invalid IP address or subnet"),
            (&"!".repeat(100_000), "nested"),
            (&"(".repeat(100_000), "nested"),
        ] {
            let reason = Rule::parse(rule).expect_err("it is wrong").to_string();
            assert!(reason.contains(part), "{reason}");
        }
    }

    #[test]
    fn a_rule_knows_its_hosts() {
        let hosts = |rule: &str| {
            let rule = Rule::parse(rule).expect("a rule");
            rule.hosts().map(|hosts| hosts.join(" "))
        };
        assert_eq!(hosts("Host(`a`) && PathPrefix(`/`)").as_deref(), Some("a"));
        assert_eq!(hosts("PathPrefix(`/`) && (Host(`a`) || Host(`b`))").as_deref(), Some("a b"));
        assert_eq!(hosts("Host(`a`) || PathPrefix(`/`)"), None);
        assert_eq!(hosts("!Host(`a`)"), None);
    }
}
