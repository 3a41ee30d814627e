//! The formats of request and response bodies.

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use std::marker::PhantomData;

/// Returns the media type and the schema of a body, or `None` if there is no body.
pub type Describe = fn(&mut SchemaGenerator) -> Option<(&'static str, Schema)>;

/// The format of a body.
pub trait Content {
    /// Returns the body's media type and schema, or `None` if there is no body.
    fn describe(generator: &mut SchemaGenerator) -> Option<(&'static str, Schema)>;
}

/// A body that is read and written as a whole, not as a stream.
pub trait Buffered {
    /// The decoded body type.
    type Value;
    /// Whether the body is absent.
    const IS_EMPTY: bool = false;
}

/// One JSON value.
pub struct Json<T>(PhantomData<T>);

impl<T: JsonSchema> Content for Json<T> {
    fn describe(generator: &mut SchemaGenerator) -> Option<(&'static str, Schema)> {
        Some(("application/json", generator.subschema_for::<T>()))
    }
}

impl<T> Buffered for Json<T> {
    type Value = T;
}

/// No body.
pub struct Empty;

impl Content for Empty {
    fn describe(_: &mut SchemaGenerator) -> Option<(&'static str, Schema)> {
        None
    }
}

impl Buffered for Empty {
    type Value = ();
    const IS_EMPTY: bool = true;
}

/// A newline-delimited JSON stream. As in Docker's API, the schema describes a single line.
pub struct JsonLines<T>(PhantomData<T>);

impl<T: JsonSchema> Content for JsonLines<T> {
    fn describe(generator: &mut SchemaGenerator) -> Option<(&'static str, Schema)> {
        let mut schema = generator.subschema_for::<T>();
        schema.insert(
            "description".to_owned(),
            "A newline-delimited JSON stream. This schema describes one line.".into(),
        );
        Some(("application/json", schema))
    }
}

macro_rules! streams {
    ($($(#[$docs:meta])* $name:ident $media_type:literal;)*) => {$(
        $(#[$docs])*
        pub struct $name;

        impl Content for $name {
            fn describe(_: &mut SchemaGenerator) -> Option<(&'static str, Schema)> {
                Some(($media_type, json_schema!({"type": "string", "format": "binary"})))
            }
        }
    )*};
}

streams! {
    /// Raw bytes in an endpoint-specific format.
    Bytes "application/octet-stream";
    /// Frames of stdout and stderr, as in `GET /containers/{id}/logs`.
    LogFrames "application/vnd.docker.multiplexed-stream";
    /// A tar archive.
    Tar "application/x-tar";
    /// Plain text.
    Text "text/plain";
}
