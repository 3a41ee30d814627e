//! Supported types for path and query parameters.

use gantry_api::filters::Filters;
use gantry_api::query::{Query, QueryError};
use serde_json::{Value, json};

/// A type that can be used as a path or query parameter. A parameter that has its default value is omitted
/// from the request.
pub trait Parameter: Sized {
    const IS_REQUIRED: bool = false;

    fn read(query: &Query, name: &str) -> Result<Self, QueryError>;

    fn into_values(self) -> Vec<String>;

    /// Returns the parameter's JSON Schema.
    fn schema() -> Value;
}

impl Parameter for String {
    const IS_REQUIRED: bool = true;

    fn read(query: &Query, name: &str) -> Result<Self, QueryError> {
        query.required(name).map(str::to_owned)
    }

    fn into_values(self) -> Vec<String> {
        vec![self]
    }

    fn schema() -> Value {
        json!({"type": "string", "minLength": 1})
    }
}

impl Parameter for Option<String> {
    fn read(query: &Query, name: &str) -> Result<Self, QueryError> {
        Ok(query.text(name).map(str::to_owned))
    }

    fn into_values(self) -> Vec<String> {
        self.into_iter().collect()
    }

    fn schema() -> Value {
        json!({"type": "string"})
    }
}

/// A parameter that can be repeated.
impl Parameter for Vec<String> {
    fn read(query: &Query, name: &str) -> Result<Self, QueryError> {
        Ok(query.all(name).map(str::to_owned).collect())
    }

    fn into_values(self) -> Vec<String> {
        self
    }

    fn schema() -> Value {
        json!({"type": "array", "items": {"type": "string"}})
    }
}

impl Parameter for bool {
    fn read(query: &Query, name: &str) -> Result<Self, QueryError> {
        query.strict_flag(name)
    }

    fn into_values(self) -> Vec<String> {
        self.then(|| "1".to_owned()).into_iter().collect()
    }

    fn schema() -> Value {
        json!({"type": "boolean"})
    }
}

/// A flag whose default is not `false`.
impl Parameter for Option<bool> {
    fn read(query: &Query, name: &str) -> Result<Self, QueryError> {
        query.text(name).map(|_| query.strict_flag(name)).transpose()
    }

    fn into_values(self) -> Vec<String> {
        self.iter().map(|it| u8::from(*it).to_string()).collect()
    }

    fn schema() -> Value {
        bool::schema()
    }
}

macro_rules! numbers {
    ($($type:ty),*) => {$(
        impl Parameter for Option<$type> {
            fn read(query: &Query, name: &str) -> Result<Self, QueryError> {
                query.number(name)
            }

            fn into_values(self) -> Vec<String> {
                self.iter().map(ToString::to_string).collect()
            }

            fn schema() -> Value {
                json!({"type": "integer", "minimum": <$type>::MIN, "maximum": <$type>::MAX})
            }
        }
    )*};
}

numbers!(i64, u16, u64, usize);

/// Docker's JSON-encoded `filters` parameter.
impl Parameter for Filters {
    fn read(query: &Query, name: &str) -> Result<Self, QueryError> {
        Ok(Filters::parse(query.get(name).unwrap_or_default())?)
    }

    fn into_values(self) -> Vec<String> {
        (!self.is_empty()).then(|| self.to_json()).into_iter().collect()
    }

    fn schema() -> Value {
        json!({
            "type": "string",
            "contentMediaType": "application/json",
            "contentSchema": {"type": "object", "additionalProperties": {"type": "array", "items": {"type": "string"}}},
        })
    }
}
