//! Generates classic BPF programs by combining small position-independent fragments into larger fragments.
//! Also contains a BPF interpreter for tests.

use super::{Action, Comparison, CompileError, Condition, Decision};

/// Opcodes from linux/bpf_common.h.
mod op {
    pub const LOAD: u16 = 0x20;
    pub const JUMP: u16 = 0x05;
    pub const JEQ: u16 = 0x15;
    pub const JGT: u16 = 0x25;
    pub const JGE: u16 = 0x35;
    pub const AND: u16 = 0x54;
    pub const RETURN: u16 = 0x06;
}

/// Offsets in `struct seccomp_data`.
const OFFSET_NUMBER: u32 = 0;
const OFFSET_ARCHITECTURE: u32 = 4;
const OFFSET_ARGUMENTS: u32 = 16;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Instruction {
    code: u16,
    yes: u8,
    no: u8,
    k: u32,
}

fn plain(code: u16, k: u32) -> Instruction {
    Instruction { code, yes: 0, no: 0, k }
}

/// A compiled seccomp filter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Program {
    instructions: Vec<Instruction>,
}

/// The input to a filter, corresponding to `struct seccomp_data`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CallData {
    /// The system call number.
    pub number: u32,
    /// The caller's `AUDIT_ARCH_*` value.
    pub architecture: u32,
    /// The raw system call arguments.
    pub arguments: [u64; 6],
}

impl Program {
    /// Returns the number of instructions.
    pub fn len(&self) -> usize {
        self.instructions.len()
    }

    /// Returns whether the program has no instructions, which is never true after compilation.
    pub fn is_empty(&self) -> bool {
        self.instructions.is_empty()
    }

    pub(super) fn raw(&self) -> Vec<libc::sock_filter> {
        let raw = |i: &Instruction| libc::sock_filter { code: i.code, jt: i.yes, jf: i.no, k: i.k };
        self.instructions.iter().map(raw).collect()
    }

    /// Evaluates the filter for `call` as the kernel would, and returns the `SECCOMP_RET_*` value. For tests
    /// and diagnostics.
    pub fn answer(&self, call: &CallData) -> u32 {
        let mut accumulator = 0_u32;
        let mut at = 0;
        while let Some(i) = self.instructions.get(at) {
            at += 1;
            let holds = match i.code {
                op::LOAD => {
                    accumulator = call.word(i.k);
                    continue;
                }
                op::AND => {
                    accumulator &= i.k;
                    continue;
                }
                op::JUMP => {
                    at += i.k as usize;
                    continue;
                }
                op::JEQ => accumulator == i.k,
                op::JGT => accumulator > i.k,
                op::JGE => accumulator >= i.k,
                _ => return i.k,
            };
            at += usize::from(if holds { i.yes } else { i.no });
        }
        Action::KillProcess.code()
    }
}

impl CallData {
    fn word(&self, offset: u32) -> u32 {
        match offset {
            OFFSET_NUMBER => self.number,
            OFFSET_ARCHITECTURE => self.architecture,
            offset => {
                let argument = self.arguments[((offset - OFFSET_ARGUMENTS) / 8) as usize];
                if offset % 8 == 0 { low(argument) } else { high(argument) }
            }
        }
    }
}

fn low(value: u64) -> u32 {
    (value & 0xffff_ffff) as u32
}

fn high(value: u64) -> u32 {
    (value >> 32) as u32
}

/// A self-contained BPF instruction sequence. Every jump lands either inside the fragment or on the first
/// instruction after the fragment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Fragment(Vec<Instruction>);

impl Fragment {
    pub(super) fn load_architecture() -> Fragment {
        Fragment(vec![plain(op::LOAD, OFFSET_ARCHITECTURE)])
    }

    pub(super) fn load_number() -> Fragment {
        Fragment(vec![plain(op::LOAD, OFFSET_NUMBER)])
    }

    pub(super) fn answer(action: Action) -> Fragment {
        Fragment(vec![plain(op::RETURN, action.code())])
    }

    pub(super) fn append(&mut self, other: Fragment) {
        self.0.extend(other.0);
    }

    /// Prepends a check to this fragment, so that the fragment runs only if the accumulator equals `value`.
    pub(super) fn guarded_by_equal(self, value: u32) -> Fragment {
        let length = self.0.len() as u32;
        // Conditional jumps are limited to 255 instructions; unconditional jumps are not.
        let mut all = vec![Instruction { code: op::JEQ, yes: 1, no: 0, k: value }, plain(op::JUMP, length)];
        all.extend(self.0);
        Fragment(all)
    }

    /// Generates a branch that runs the fragment `below` if the accumulator is less than `pivot`, and the
    /// fragment `from` if it is not. Both fragments must end in a return instruction.
    pub(super) fn branch(pivot: u32, below: Fragment, from: Fragment) -> Fragment {
        let mut all = match u8::try_from(below.0.len()) {
            Ok(length) => vec![Instruction { code: op::JGE, yes: length, no: 0, k: pivot }],
            Err(_) => vec![
                Instruction { code: op::JGE, yes: 0, no: 1, k: pivot },
                plain(op::JUMP, below.0.len() as u32),
            ],
        };
        all.extend(below.0);
        all.extend(from.0);
        Fragment(all)
    }

    pub(super) fn finish(self) -> Result<Program, CompileError> {
        if self.0.len() > 4096 {
            return Err(CompileError::TooLong(self.0.len()));
        }
        Ok(Program { instructions: self.0 })
    }
}

/// Whether conditions compare all 64 bits of a system call argument or only the low 32 bits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Width {
    /// The low 32 bits.
    Low,
    /// All 64 bits.
    Both,
}

impl Width {
    /// Returns whether `condition` is a masked comparison whose mask selects no bits at this width. Such a
    /// condition is always true.
    pub(super) fn ignores(self, condition: &Condition) -> bool {
        match (self, condition.comparison) {
            (Width::Low, Comparison::MaskedEqual(mask)) => low(mask) == 0,
            (Width::Both, Comparison::MaskedEqual(mask)) => mask == 0,
            _ => false,
        }
    }
}

/// Generates code that finds the system call number in `ranges` by binary search and applies that range's
/// decision.
pub(super) fn decide(ranges: &[(u32, Decision)], width: Width) -> Fragment {
    if let [(_, decision)] = ranges {
        return leaf(decision, width);
    }
    let (below, from) = ranges.split_at(ranges.len() / 2);
    Fragment::branch(from[0].0, decide(below, width), decide(from, width))
}

fn leaf(decision: &Decision, width: Width) -> Fragment {
    let mut code = Vec::new();
    for (conditions, action) in &decision.conditional {
        code.extend(conditional(conditions, *action, width));
    }
    code.push(plain(op::RETURN, decision.otherwise.code()));
    Fragment(code)
}

/// The target of a condition's jump.
#[derive(Clone, Copy, PartialEq, Eq)]
enum JumpTarget {
    /// The next instruction.
    Next,
    /// The condition is true.
    Holds,
    /// The condition is false.
    Fails,
}

/// Generates code that returns `action` if all conditions hold, and otherwise falls through.
fn conditional(conditions: &[Condition], action: Action, width: Width) -> Vec<Instruction> {
    let piece = match width {
        Width::Low => low_condition,
        Width::Both => condition,
    };
    let pieces: Vec<Vec<(Instruction, JumpTarget, JumpTarget)>> = conditions.iter().map(piece).collect();
    let total = pieces.iter().map(Vec::len).sum::<usize>() + 1;
    let mut code = Vec::with_capacity(total);
    for piece in pieces {
        let end = code.len() + piece.len();
        for (mut instruction, yes, no) in piece {
            let here = code.len() + 1;
            // There are at most 6 conditions of up to 6 instructions each, so every offset fits in a byte.
            let distance = |goal: JumpTarget| match goal {
                JumpTarget::Next => 0,
                JumpTarget::Holds => (end - here) as u8,
                JumpTarget::Fails => (total - here) as u8,
            };
            instruction.yes = distance(yes);
            instruction.no = distance(no);
            code.push(instruction);
        }
    }
    code.push(plain(op::RETURN, action.code()));
    code
}

/// Generates code that compares a 64-bit argument in two steps. The code compares the high 32 bits first and
/// then the low 32 bits.
fn condition(condition: &Condition) -> Vec<(Instruction, JumpTarget, JumpTarget)> {
    use JumpTarget::{Fails, Holds, Next};
    let offset = OFFSET_ARGUMENTS + 8 * u32::from(condition.argument);
    // Bits outside the mask are ignored in both the argument and the value.
    let value = match condition.comparison {
        Comparison::MaskedEqual(mask) => condition.value & mask,
        _ => condition.value,
    };
    let (value_high, value_low) = (high(value), low(value));
    // All architectures in the table are little-endian, so the low word comes first.
    let load_high = (plain(op::LOAD, offset + 4), Next, Next);
    let load_low = (plain(op::LOAD, offset), Next, Next);
    let test = |code: u16, k: u32, yes: JumpTarget, no: JumpTarget| (plain(code, k), yes, no);
    let and = |k: u32| (plain(op::AND, k), Next, Next);
    match condition.comparison {
        Comparison::Equal => vec![
            load_high,
            test(op::JEQ, value_high, Next, Fails),
            load_low,
            test(op::JEQ, value_low, Next, Fails),
        ],
        Comparison::NotEqual => vec![
            load_high,
            test(op::JEQ, value_high, Next, Holds),
            load_low,
            test(op::JEQ, value_low, Fails, Next),
        ],
        Comparison::MaskedEqual(mask) => vec![
            load_high,
            and(high(mask)),
            test(op::JEQ, value_high, Next, Fails),
            load_low,
            and(low(mask)),
            test(op::JEQ, value_low, Next, Fails),
        ],
        Comparison::Greater | Comparison::GreaterOrEqual => vec![
            load_high,
            test(op::JGT, value_high, Holds, Next),
            test(op::JEQ, value_high, Next, Fails),
            load_low,
            test(
                if condition.comparison == Comparison::Greater { op::JGT } else { op::JGE },
                value_low,
                Next,
                Fails,
            ),
        ],
        Comparison::Less | Comparison::LessOrEqual => vec![
            load_high,
            test(op::JGT, value_high, Fails, Next),
            test(op::JEQ, value_high, Next, Holds),
            load_low,
            test(
                if condition.comparison == Comparison::Less { op::JGE } else { op::JGT },
                value_low,
                Fails,
                Next,
            ),
        ],
    }
}

/// Generates a comparison of the low 32 bits only.
fn low_condition(condition: &Condition) -> Vec<(Instruction, JumpTarget, JumpTarget)> {
    use JumpTarget::{Fails, Next};
    let load = (plain(op::LOAD, OFFSET_ARGUMENTS + 8 * u32::from(condition.argument)), Next, Next);
    let value = low(condition.value);
    let (code, yes, no) = match condition.comparison {
        Comparison::MaskedEqual(mask) => {
            let and = (plain(op::AND, low(mask)), Next, Next);
            return vec![load, and, (plain(op::JEQ, value & low(mask)), Next, Fails)];
        }
        Comparison::Equal => (op::JEQ, Next, Fails),
        Comparison::NotEqual => (op::JEQ, Fails, Next),
        Comparison::Greater => (op::JGT, Next, Fails),
        Comparison::GreaterOrEqual => (op::JGE, Next, Fails),
        Comparison::Less => (op::JGE, Fails, Next),
        Comparison::LessOrEqual => (op::JGT, Fails, Next),
    };
    vec![load, (plain(code, value), yes, no)]
}
