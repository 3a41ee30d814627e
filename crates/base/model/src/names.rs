//! Name validation, and generation of `adjective_noun` names for unnamed containers and services.

const ADJECTIVES: [&str; 64] = [
    "able", "agile", "amber", "ample", "apt", "autumn", "azure", "bold", "brave", "bright", "brisk", "calm",
    "clear", "clever", "cosy", "crisp", "daring", "deft", "eager", "early", "easy", "exact", "fair", "fleet",
    "fond", "frank", "fresh", "gentle", "glad", "golden", "grand", "happy", "hardy", "honest", "humble",
    "jolly", "keen", "kind", "lively", "loyal", "lucid", "mellow", "merry", "mild", "neat", "nimble",
    "noble", "patient", "plain", "polite", "proud", "quick", "quiet", "ready", "robust", "serene", "sharp",
    "silent", "steady", "sunny", "swift", "tidy", "vivid", "warm",
];

const NOUNS: [&str; 64] = [
    "alder", "anchor", "anvil", "aspen", "badger", "beacon", "birch", "boom", "bridge", "buoy", "cable",
    "canal", "cedar", "cliff", "crane", "crate", "curlew", "davit", "derrick", "dock", "dory", "ferry",
    "finch", "fjord", "gannet", "girder", "gull", "hawser", "heron", "hoist", "hull", "jetty", "keel",
    "kite", "lantern", "ledger", "linnet", "locks", "maple", "mast", "mole", "otter", "pallet", "pier",
    "pilot", "plover", "pulley", "quay", "raven", "ridge", "river", "rudder", "sail", "seal", "skiff",
    "sloop", "spar", "spruce", "stork", "tern", "tide", "trolley", "wharf", "winch",
];

/// Generates an `adjective_noun` name from two random bytes. If `attempt` is 4 or higher, the attempt number
/// is appended to the name, so that the name is less likely to be taken already.
pub fn pick(random: [u8; 2], attempt: u32) -> String {
    let adjective = ADJECTIVES[usize::from(random[0]) % ADJECTIVES.len()];
    let noun = NOUNS[usize::from(random[1]) % NOUNS.len()];
    match attempt {
        0..4 => format!("{adjective}_{noun}"),
        more => format!("{adjective}_{noun}{more}"),
    }
}

/// A name that is too long or has invalid characters.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "{name:?} is not a valid name: expected up to {longest} characters (letters, digits, `-`, `_` or `.`). \
     The name must start and end with a letter or digit"
)]
pub struct InvalidName {
    name: String,
    longest: usize,
}

/// Validates the name of a QoS class, fault, team, node or maintenance window, by the rules for config names.
///
/// # Errors
///
/// Fails if the name is longer than `longest`, or has other characters than a config's.
pub fn check_short_name(name: &str, longest: usize) -> Result<(), InvalidName> {
    let bytes = name.as_bytes();
    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"-_.".contains(byte);
    let has_ends = [bytes.first(), bytes.last()].iter().all(|end| end.is_some_and(u8::is_ascii_alphanumeric));
    if bytes.len() <= longest && has_ends && bytes.iter().all(is_plain) {
        return Ok(());
    }
    Err(InvalidName { name: name.to_owned(), longest })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_name_is_a_valid_container_name() {
        for byte in 0..=u8::MAX {
            let name = pick([byte, byte.wrapping_mul(7)], u32::from(byte));
            assert!(crate::container::check_name(&name).is_ok(), "{name}");
        }
    }
}
