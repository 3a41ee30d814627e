//! Model types that are written as strings, such as keywords, sizes and file modes.

use crate::error::Fault;
use crate::model::field::{Field, wrong};
use crate::output::{Format, Output};
use crate::tree::{Node, Value};
use std::fmt;

/// A type that round-trips through a string.
pub trait Text: Sized + fmt::Display {
    /// Description of the accepted syntax, for error messages.
    const EXPECTED: &'static str;
    fn parse(text: &str) -> Option<Self>;
}

impl<T: Text> Field for T {
    const EMPTY_IS_NONE: bool = true;

    fn read(node: &Node) -> Result<Self, Fault> {
        let text = match &node.value {
            Value::List(_) | Value::Map(_) => None,
            value => Some(value.to_string()),
        };
        text.and_then(|text| T::parse(&text)).ok_or_else(|| wrong(node, T::EXPECTED))
    }

    fn show(&self, _: Format) -> Output {
        Output::text(self.to_string())
    }

    fn omits(&self, _: Format) -> bool {
        false
    }
}

/// Defines an enum of keywords. The first variant is the default.
macro_rules! string_enum {
    ($(#[$meta:meta])* $name:ident {
        $(#[$first_doc:meta])* $first:ident = $first_word:literal
        $(, $(#[$doc:meta])* $variant:ident = $word:literal)* $(,)?
    }) => {
        $(#[$meta])*
        #[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
        pub enum $name {
            $(#[$first_doc])* #[default] $first,
            $($(#[$doc])* $variant,)*
        }

        impl $name {
            /// Returns the keyword as written in Compose files.
            pub const fn as_str(self) -> &'static str {
                match self { $name::$first => $first_word, $($name::$variant => $word),* }
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(self.as_str())
            }
        }

        impl $crate::model::text::Text for $name {
            const EXPECTED: &'static str = concat!($first_word $(, ", ", $word)*);

            fn parse(text: &str) -> Option<Self> {
                [$name::$first, $($name::$variant),*].into_iter().find(|word| word.as_str() == text)
            }
        }
    };
}
pub(crate) use string_enum;

/// A size in bytes. For keys that support it, -1 means unlimited.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Size(pub i64);

impl Field for Size {
    fn read(node: &Node) -> Result<Self, Fault> {
        let size = match &node.value {
            Value::Int(bytes) => Some(*bytes),
            Value::Float(bytes) if bytes.fract() == 0.0 => Some(*bytes as i64),
            Value::Text(text) => gantry_model::size::parse(text).ok().map(u64::cast_signed),
            _ => None,
        };
        size.map(Size).ok_or_else(|| wrong(node, "a size such as 512k, 64m or 1.5g"))
    }

    fn show(&self, _: Format) -> Output {
        Output::text(self.0.to_string())
    }

    fn omits(&self, _: Format) -> bool {
        self.0 == 0
    }
}

/// The permissions of a file, such as `0o440`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Mode(pub u32);

impl Field for Mode {
    fn read(node: &Node) -> Result<Self, Fault> {
        let mode = match &node.value {
            Value::Int(mode) => u32::try_from(*mode).ok(),
            Value::Text(text) => u32::from_str_radix(text, 8).ok(),
            _ => None,
        };
        mode.map(Mode).ok_or_else(|| wrong(node, "permissions in octal digits, such as 0440"))
    }

    fn show(&self, _: Format) -> Output {
        Output::text(format!("0{:o}", self.0))
    }

    fn omits(&self, _: Format) -> bool {
        false
    }
}
