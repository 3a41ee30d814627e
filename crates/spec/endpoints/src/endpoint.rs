//! The [`Endpoint`] trait, and the macro that declares endpoints.

use crate::content::{Buffered, Describe};
use crate::permission::Requirement;
use gantry_api::query::{Query, QueryError};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

/// Characters to percent-encode in a path segment: all except the unreserved characters (RFC 3986, section
/// 2.3).
pub const SEGMENT: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// Like [`SEGMENT`], for a `{*name}`, which is often an image reference.
const SEGMENTS: &AsciiSet = &SEGMENT.remove(b'/').remove(b':').remove(b'@');

/// A request to one endpoint.
pub trait Endpoint: Sized {
    /// The JSON body of the request, or `()`.
    type Body;
    /// The body of a successful response.
    type Response;
    /// The endpoint's static metadata, such as its method, path and parameters.
    const OPERATION: &'static Operation;

    /// Builds the endpoint value from a request's decoded path parameters, query parameters and body.
    ///
    /// # Errors
    ///
    /// Fails on the first parameter that is missing or invalid.
    fn from_request(path: &Query, query: &Query, body: Self::Body) -> Result<Self, QueryError>;

    /// Converts the endpoint value into the HTTP request that a client sends.
    fn into_request(self) -> Request<Self::Body>;
}

/// The decoded success response of a non-streaming endpoint.
pub type Output<E> = <<E as Endpoint>::Response as Buffered>::Value;

/// Static metadata for an endpoint, corresponding to an OpenAPI operation.
#[derive(Debug)]
pub struct Operation {
    /// Operation ID, which is the name of the endpoint struct.
    pub id: &'static str,
    /// The Rust module that declares the endpoint.
    pub module: &'static str,
    /// The endpoint's doc comment.
    pub docs: &'static str,
    /// The HTTP method.
    pub method: &'static str,
    /// The path, with parameters in braces.
    pub path: &'static str,
    /// Path and query parameters.
    pub parameters: &'static [ParameterInfo],
    /// The JSON body of the request.
    pub body: Option<Describe>,
    /// The body of the request, if it is a stream.
    pub upload: Option<Describe>,
    /// The status of a successful response.
    pub status: u16,
    /// The body of a successful response.
    pub response: Describe,
    /// A second status code that the endpoint can return on success. Responses with this status have no body.
    pub empty_status: Option<u16>,
    /// The keys that the response, or each item of a list, must have, though its type has defaults for them.
    pub required_fields: &'static [&'static str],
    /// The permission that a client needs.
    pub requirement: Requirement,
}

/// The description of a parameter.
#[derive(Debug)]
pub struct ParameterInfo {
    pub name: &'static str,
    pub docs: &'static str,
    pub is_required: bool,
    pub schema: fn() -> serde_json::Value,
}

impl Operation {
    pub(crate) fn has_in_path(&self, parameter: &str) -> bool {
        let mut names = self.path.split('/').filter_map(|part| part.strip_prefix('{')?.strip_suffix('}'));
        names.any(|name| name.trim_start_matches('*') == parameter)
    }

    /// Returns whether this is an endpoint of Docker's API, whose paths may begin with a version.
    pub fn is_docker(&self) -> bool {
        !self.path.starts_with("/gantry/")
    }

    /// Returns the pattern that the daemon routes by. It ends with a `{*name}`, if the path has one.
    pub fn route(&self) -> &'static str {
        const REST: &str = "{*name}";
        self.path.find(REST).map_or(self.path, |start| &self.path[..start + REST.len()])
    }
}

/// A request that is ready to be sent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request<B> {
    /// The HTTP method.
    pub method: &'static str,
    /// The path, percent-encoded.
    pub path: String,
    /// Query parameters, not yet percent-encoded.
    pub query: Vec<(&'static str, String)>,
    /// The JSON body, if the endpoint takes one.
    pub body: Option<B>,
}

impl<B> Request<B> {
    pub(crate) fn new(operation: &Operation, values: Vec<Vec<String>>, body: Option<B>) -> Self {
        let (path, query) = fill(operation, values);
        Self { method: operation.method, path, query, body }
    }

    /// Returns the path with the percent-encoded query.
    pub fn target(&self) -> String {
        let pairs =
            self.query.iter().map(|(name, value)| format!("{name}={}", utf8_percent_encode(value, SEGMENT)));
        let separator = if self.query.is_empty() { "" } else { "?" };
        format!("{}{separator}{}", self.path, Vec::from_iter(pairs).join("&"))
    }
}

/// Builds a request's path and query parameters from `values`. If the path has a placeholder for a parameter,
/// the value replaces that placeholder. All other values become query parameters.
fn fill(operation: &Operation, values: Vec<Vec<String>>) -> (String, Vec<(&'static str, String)>) {
    let (mut path, mut query) = (operation.path.to_owned(), Vec::new());
    for (ParameterInfo { name, .. }, values) in operation.parameters.iter().zip(values) {
        if operation.has_in_path(name) {
            for (placeholder, set) in [(format!("{{{name}}}"), SEGMENT), (format!("{{*{name}}}"), SEGMENTS)] {
                path = path.replace(&placeholder, &utf8_percent_encode(&values.concat(), set).to_string());
            }
        } else {
            query.extend(values.into_iter().map(|value| (*name, value)));
        }
    }
    (path, query)
}

/// Declares endpoints:
///
/// ```text
/// /// The summary. Further sentences are the description.
/// Name: METHOD "/path/{id}" {
///     /// A path parameter if it appears in the path, otherwise a query parameter.
///     id: String,
///     /// A parameter with a different wire name.
///     dry_run as "dryRun": bool,
/// } body(JsonType) upload(Content) -> 201 Content ["RequiredKey"], or 204, requires Any(Read, Service);
/// ```
///
/// `body`, `upload`, the required keys and `or` are optional. After a leading `docker:`, the bodies get no
/// schemas.
macro_rules! endpoints {
    (docker: $($rest:tt)*) => { endpoints!(@declare docker $($rest)*); };
    (@first $first:ty, $($rest:ty,)*) => { $first };
    (@some $value:expr) => { Some($value) };
    (@some) => { None };
    (@describe docker $content:ty) => { |_| { let _: Option<$content> = None; None } };
    (@describe gantry $content:ty) => { <$content as $crate::content::Content>::describe };
    (@requirement On $verb:ident $subject:ident) => {
        $crate::permission::Requirement::On(::gantry_rbac::Verb::$verb, $crate::permission::ResourceParam::$subject)
    };
    (@requirement $scope:ident $($verb:ident $kind:ident)?) => {
        $crate::permission::Requirement::$scope $((::gantry_rbac::Verb::$verb, ::gantry_rbac::Kind::$kind))?
    };
    (@declare $api:ident $(
        $(#[doc = $docs:literal])*
        $name:ident: $method:ident $path:literal {
            $($(#[doc = $field_docs:literal])* $field:ident $(as $wire_name:literal)?: $type:ty),* $(,)?
        } $(body($body:ty))? $(upload($upload:ty))? -> $status:literal $response:ty $([$($key:literal),+])?,
        $(or $empty_status:literal,)? requires $scope:ident $(($verb:ident, $subject:ident))?;
    )*) => {
        /// The endpoints of this module.
        pub(crate) const OPERATIONS: &[&$crate::endpoint::Operation] =
            &[$(<$name as $crate::endpoint::Endpoint>::OPERATION),*];
        $(
        #[doc = concat!("`", stringify!($method), " ", $path, "`:")]
        $(#[doc = $docs])*
        #[derive(Clone, Default)]
        pub struct $name {
            $($(#[doc = $field_docs])* pub $field: $type,)*
            $(
                /// The body of the request.
                pub body: $body,
            )?
        }

        impl $crate::endpoint::Endpoint for $name {
            type Body = endpoints!(@first $($body,)? (),);
            type Response = $response;
            const OPERATION: &'static $crate::endpoint::Operation = &$crate::endpoint::Operation {
                id: stringify!($name),
                module: module_path!(),
                docs: concat!($($docs),*),
                method: stringify!($method),
                path: $path,
                parameters: &[$($crate::endpoint::ParameterInfo {
                    name: [$($wire_name,)? stringify!($field)][0],
                    docs: concat!($($field_docs),*),
                    is_required: <$type as $crate::parameter::Parameter>::IS_REQUIRED,
                    schema: <$type as $crate::parameter::Parameter>::schema,
                }),*],
                body: endpoints!(@some $(endpoints!(@describe $api $crate::content::Json<$body>))?),
                upload: endpoints!(@some $(endpoints!(@describe $api $upload))?),
                status: $status,
                response: endpoints!(@describe $api $response),
                empty_status: endpoints!(@some $($empty_status)?),
                required_fields: &[$($($key),+)?],
                requirement: endpoints!(@requirement $scope $($verb $subject)?),
            };

            #[allow(unused_variables, reason = "not every endpoint has parameters and a body")]
            fn from_request(
                path: &::gantry_api::query::Query,
                query: &::gantry_api::query::Query,
                body: Self::Body,
            ) -> Result<Self, ::gantry_api::query::QueryError> {
                Ok(Self {
                    $($field: {
                        let name = [$($wire_name,)? stringify!($field)][0];
                        let source = if Self::OPERATION.has_in_path(name) { path } else { query };
                        $crate::parameter::Parameter::read(source, name)?
                    },)*
                    $(body: ::std::convert::identity::<$body>(body),)?
                })
            }

            fn into_request(self) -> $crate::endpoint::Request<Self::Body> {
                let values = vec![$($crate::parameter::Parameter::into_values(self.$field)),*];
                let body = endpoints!(@some $(::std::convert::identity::<$body>(self.body))?);
                $crate::endpoint::Request::new(Self::OPERATION, values, body)
            }
        }
    )*};
    ($($rest:tt)*) => { endpoints!(@declare gantry $($rest)*); };
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::jobs::JobRunLogs;

    #[test]
    fn a_request_is_received_as_it_was_sent() {
        let shard = vec!["a&b".to_owned(), "c".to_owned()];
        let (id, run) = ("x/{run}?".to_owned(), "last".to_owned());
        let sent = JobRunLogs { id, run, shard, follow: true, ..JobRunLogs::default() };
        let request = sent.clone().into_request();
        assert_eq!(request.path, "/gantry/jobs/x%2F%7Brun%7D%3F/runs/last/logs");

        let path = [("id", sent.id.as_str()), ("run", "last")].into_iter().collect();
        // A query parameter must not override a path parameter.
        let query =
            request.query.iter().map(|(name, value)| (*name, value.as_str())).chain([("id", "other")]);
        let received = JobRunLogs::from_request(&path, &query.collect(), ()).unwrap();
        assert_eq!((&received.id, &received.shard, received.follow), (&sent.id, &sent.shard, true));
        assert_eq!(received.into_request(), request);
    }

    #[test]
    fn a_name_cannot_leave_its_place_in_the_path() {
        let request =
            crate::docker::InspectImage { name: "h:5/a@sha256:1?".into(), indexes: true }.into_request();
        assert_eq!(request.target(), "/images/h:5/a@sha256:1%3F/json?indexes=1");
        let request = crate::docker::KillContainer { id: "../a b".into(), signal: Some("a&b".into()) };
        assert_eq!(request.into_request().target(), "/containers/..%2Fa%20b/kill?signal=a%26b");
    }

    #[test]
    fn an_invalid_parameter_is_named() {
        let path = [("id", "a"), ("run", "1")].into_iter().collect();
        let error = JobRunLogs::from_request(&path, &Query::parse("follow=maybe"), ()).err().unwrap();
        assert_eq!(error.to_string(), "invalid value \"maybe\" for parameter follow: expected true or false");
    }
}
