//! Parser for `--chmod` values in the octal or symbolic notation of chmod(1).

/// An absolute or symbolic file mode.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Mode {
    /// Absolute permission bits, up to `0o7777`.
    Exact(u32),
    /// Symbolic changes to the existing mode.
    Changes(Vec<Change>),
}

/// One symbolic mode operation, such as `u+x`.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Change {
    /// Mask of the affected classes (user, group, other).
    who: u32,
    operator: Operator,
    /// Permission bits before masking with `who`.
    bits: u32,
    /// Whether the mode contains `X`. This letter sets the execute permission only on directories and on
    /// files that are already executable.
    execute_if_useful: bool,
    /// Bit offset of the class whose permissions are copied, as in `g=u`.
    copied: Option<u32>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Operator {
    Add,
    Remove,
    Set,
}

const ALL: u32 = 0o6777;
const STICKY: u32 = 0o1000;

impl Mode {
    /// Returns the mode's part of a cache key.
    pub(crate) fn key(&self) -> serde_json::Value {
        let of_change = |Change { who, operator, bits, execute_if_useful, copied }: &Change| {
            let operator = match operator {
                Operator::Add => "+",
                Operator::Remove => "-",
                Operator::Set => "=",
            };
            serde_json::json!([who, operator, bits, execute_if_useful, copied])
        };
        match self {
            Mode::Exact(bits) => (*bits).into(),
            Mode::Changes(changes) => changes.iter().map(of_change).collect(),
        }
    }

    /// Parses a mode such as `644`, `u=rwX,go=rX` or `+x`. Returns `None` if it is invalid.
    pub fn parse(text: &str) -> Option<Mode> {
        if text.starts_with(|c: char| c.is_ascii_digit()) {
            return u32::from_str_radix(text, 8).ok().filter(|mode| *mode <= 0o7777).map(Mode::Exact);
        }
        let mut changes = Vec::new();
        for clause in text.split(',') {
            let letters = clause.trim_start_matches(['u', 'g', 'o', 'a']);
            let who =
                clause[..clause.len() - letters.len()].bytes().fold(0, |who, class| who | bits_of(class));
            parse_actions(who, letters, &mut changes)?;
        }
        Some(Mode::Changes(changes))
    }

    /// Returns the result of applying this mode to the permissions `old`.
    pub fn apply(&self, old: u32, is_dir: bool) -> u32 {
        match self {
            Mode::Exact(mode) => *mode,
            Mode::Changes(changes) => {
                let is_executable = is_dir || old & 0o111 != 0;
                changes.iter().fold(old & 0o7777, |mode, change| change.apply(mode, is_executable))
            }
        }
    }
}

fn bits_of(class: u8) -> u32 {
    match class {
        b'u' => 0o4700,
        b'g' => 0o2070,
        b'o' => 0o0007,
        _ => ALL,
    }
}

/// Parses the operations of one clause, such as `=rw` or `=u-w`.
fn parse_actions(who: u32, text: &str, changes: &mut Vec<Change>) -> Option<()> {
    let mut rest = text.chars().peekable();
    rest.peek()?;
    while let Some(operator) = rest.next() {
        let operator = match operator {
            '+' => Operator::Add,
            '-' => Operator::Remove,
            '=' => Operator::Set,
            _ => return None,
        };
        let who = if who == 0 { ALL } else { who };
        let mut change = Change { who, operator, bits: 0, execute_if_useful: false, copied: None };
        while let Some(letter) = rest.next_if(|c| !matches!(c, '+' | '-' | '=')) {
            match letter {
                'r' => change.bits |= 0o444,
                'w' => change.bits |= 0o222,
                'x' => change.bits |= 0o111,
                'X' if operator == Operator::Remove => change.bits |= 0o111,
                'X' => change.execute_if_useful = true,
                's' => change.bits |= 0o6000,
                // The sticky bit is ignored if `o` is the only class.
                't' if who != 0o7 => {
                    change.who |= STICKY;
                    change.bits |= STICKY;
                }
                't' => {}
                'u' => change.copied = Some(6),
                'g' => change.copied = Some(3),
                'o' => change.copied = Some(0),
                _ => return None,
            }
        }
        changes.push(change);
    }
    Some(())
}

impl Change {
    fn apply(&self, mode: u32, is_executable: bool) -> u32 {
        let copied = self.copied.map_or(0, |shift| (mode >> shift & 0o7) * 0o111);
        let execute = if self.execute_if_useful && is_executable { 0o111 } else { 0 };
        let bits = (self.bits | copied | execute) & self.who;
        match self.operator {
            Operator::Add => mode | bits,
            Operator::Remove => mode & !bits,
            Operator::Set => mode & !self.who | bits,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn modes_are_those_of_chmod() {
        for (text, old, is_dir, new) in [
            ("640", 0o755, false, 0o640),
            ("4755", 0, false, 0o4755),
            ("u=rwX,go=rX", 0o640, false, 0o644),
            ("u=rwX,go=rX", 0o700, true, 0o755),
            ("+x", 0o644, false, 0o755),
            ("a-w,u+s", 0o755, false, 0o4555),
            ("go=u-w", 0o750, false, 0o755),
            ("g+u,o=", 0o705, false, 0o770),
            ("+t", 0o777, true, 0o1777),
            ("=r", 0o6755, false, 0o444),
        ] {
            assert_eq!(Mode::parse(text).unwrap().apply(old, is_dir), new, "{text} of {old:o}");
        }
        for bad in ["", "8", "10000", "u", "u=q", "rwx", "u+x,", "+x;"] {
            assert_eq!(Mode::parse(bad), None, "{bad}");
        }
    }
}
