//! Enums that the API represents as fixed strings, such as `pause`, `continue` and `rollback`.
//!
//! The `string_enum!` macro defines such an enum. Parsing an unknown string returns an error that lists the
//! valid values.

use serde::de::{DeserializeSeed, Deserializer, EnumAccess, VariantAccess, Visitor};
use std::fmt;
use std::marker::PhantomData;
use std::str::FromStr;

/// The error returned when a string matches no variant of an enum.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid {kind} {text:?}: expected {}", alternatives(.words))]
pub struct UnknownVariant {
    /// Description of the enum, such as `restart condition`.
    pub kind: &'static str,
    /// The rejected string.
    pub text: String,
    /// The valid values.
    pub words: &'static [&'static str],
}

/// Formats a list of alternatives: `a`, `a or b`, `a, b or c`.
fn alternatives(words: &[&str]) -> String {
    match words {
        [] => String::new(),
        [one] => (*one).to_owned(),
        [most @ .., last] => format!("{} or {last}", most.join(", ")),
    }
}

/// Defines an enum that is formatted, parsed and serialized as a string.
macro_rules! string_enum {
    ($(#[$about:meta])* $name:ident, $kind:literal: $($(#[$meaning:meta])* $variant:ident = $word:literal,)+) => {
        $(#[$about])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum $name {
            $($(#[$meaning])* $variant,)+
        }

        impl $name {
            /// All variants, in declaration order.
            pub const ALL: &'static [Self] = &[$(Self::$variant),+];
            const WORDS: &'static [&'static str] = &[$($word),+];

            /// Returns the variant's name in the API.
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$variant => $word,)+
                }
            }
        }

        impl ::std::fmt::Display for $name {
            fn fmt(&self, f: &mut ::std::fmt::Formatter<'_>) -> ::std::fmt::Result {
                f.pad(self.as_str())
            }
        }

        impl ::std::str::FromStr for $name {
            type Err = $crate::string_enum::UnknownVariant;

            fn from_str(text: &str) -> Result<Self, Self::Err> {
                let unknown = || Self::Err { kind: $kind, text: text.to_owned(), words: Self::WORDS };
                Self::ALL.iter().copied().find(|word| word.as_str() == text).ok_or_else(unknown)
            }
        }

        impl ::schemars::JsonSchema for $name {
            fn schema_name() -> ::std::borrow::Cow<'static, str> {
                stringify!($name).into()
            }

            fn schema_id() -> ::std::borrow::Cow<'static, str> {
                concat!(module_path!(), "::", stringify!($name)).into()
            }

            fn json_schema(_: &mut ::schemars::SchemaGenerator) -> ::schemars::Schema {
                ::schemars::json_schema!({"type": "string", "enum": Self::WORDS})
            }
        }

        impl ::serde::Serialize for $name {
            fn serialize<S: ::serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
                to.serialize_str(self.as_str())
            }
        }

        impl<'de> ::serde::Deserialize<'de> for $name {
            fn deserialize<D: ::serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                from.deserialize_enum(stringify!($name), Self::WORDS, $crate::string_enum::Reader::new())
            }
        }
    };
}

pub(crate) use string_enum;

/// Serde visitor for string enums.
pub(crate) struct Reader<T>(PhantomData<T>);

impl<T> Reader<T> {
    pub(crate) fn new() -> Self {
        Self(PhantomData)
    }
}

impl<'de, T: FromStr<Err = UnknownVariant>> Visitor<'de> for Reader<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string")
    }

    fn visit_str<E: serde::de::Error>(self, text: &str) -> Result<T, E> {
        text.parse().map_err(E::custom)
    }

    fn visit_enum<A: EnumAccess<'de>>(self, word: A) -> Result<T, A::Error> {
        let (word, content) = word.variant_seed(self)?;
        content.unit_variant()?;
        Ok(word)
    }
}

impl<'de, T: FromStr<Err = UnknownVariant>> DeserializeSeed<'de> for Reader<T> {
    type Value = T;

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<T, D::Error> {
        from.deserialize_identifier(self)
    }
}

#[cfg(test)]
mod tests {
    use crate::json;
    use crate::node::{Availability, NodeRole, NodeState, Reachability};
    use crate::service::{
        EndpointMode, FailureAction, PublishMode, RestartCondition, ServiceSpec, UpdateOrder, UpdateState,
    };
    use crate::task::TaskState;
    use std::fmt::{Debug, Display};
    use std::str::FromStr;

    fn check<T>(all: &[T], words: &str)
    where
        T: Copy + Debug + PartialEq + Display + FromStr + serde::Serialize + serde::de::DeserializeOwned,
    {
        let printed: Vec<String> = all.iter().map(T::to_string).collect();
        assert_eq!(printed.join(" "), words);
        for (word, text) in all.iter().zip(printed) {
            assert_eq!(text.parse::<T>().ok(), Some(*word));
            let json = serde_json::to_string(word).expect("JSON");
            assert_eq!(json, format!("{text:?}"));
            assert_eq!(serde_json::from_str::<T>(&json).expect("a word"), *word);
            assert_eq!(json::from_slice::<T>(json.as_bytes()).as_ref(), Ok(word));
        }
    }

    /// These strings are persisted in the store and on nodes. Changing one would make existing data
    /// unreadable.
    #[test]
    fn the_words_are_docker_s() {
        check(
            UpdateState::ALL,
            "updating paused completed rollback_started rollback_paused rollback_completed",
        );
        check(FailureAction::ALL, "pause continue rollback");
        check(UpdateOrder::ALL, "stop-first start-first");
        check(RestartCondition::ALL, "none on-failure any");
        check(EndpointMode::ALL, "vip dnsrr");
        check(PublishMode::ALL, "ingress host");
        check(NodeRole::ALL, "worker manager");
        check(Availability::ALL, "active pause drain");
        check(NodeState::ALL, "unknown down ready disconnected");
        check(Reachability::ALL, "unknown unreachable reachable");
        check(
            TaskState::ALL,
            "new pending assigned accepted preparing ready starting running complete shutdown failed rejected remove orphaned",
        );
    }

    #[test]
    fn a_word_that_is_unknown_is_refused_with_its_place_and_the_known_ones() {
        let refused =
            |text: &str| json::from_slice::<ServiceSpec>(text.as_bytes()).expect_err("a refusal").to_string();
        assert_eq!(
            refused(r#"{"UpdateConfig":{"FailureAction":"panic"}}"#),
            r#"UpdateConfig.FailureAction: invalid failure action "panic": expected pause, continue or rollback"#
        );
        assert_eq!(
            refused(r#"{"EndpointSpec":{"Ports":[{"TargetPort":80,"PublishMode":"all"}]}}"#),
            r#"EndpointSpec.Ports.0.PublishMode: invalid publish mode "all": expected ingress or host"#
        );
    }
}
