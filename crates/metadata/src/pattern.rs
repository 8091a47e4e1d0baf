//! Regular expressions in the syntax of RE2/J, for topic subscriptions, policies and ListTransactions.
//!
//! Patterns come from clients, so both compiling and matching have a work limit that does not depend on a
//! clock. The `regex` crate has no such limit, and its syntax differs from RE2's. `compile` translates an
//! expression into a Thompson NFA; [`Matcher`] runs it and caches the transitions (a lazy DFA).

use std::collections::BTreeMap;
use std::sync::Arc;

mod compile;
#[cfg(test)]
mod tests;

/// Number of matcher steps after which a job gives up. A step takes a few nanoseconds.
pub const JOB_STEPS_MAX: usize = 50_000_000;
/// Maximum size of a matcher's cache, in program counters. A full cache is cleared.
const CACHE_SIZE_MAX: usize = 1 << 20;
/// Size of a cached state or transition without its program counters, in the same unit.
const CACHE_ENTRY_SIZE: usize = 16;

/// A compiled expression that matches whole strings, like RE2/J's `Matcher.matches`.
#[derive(Clone, Debug)]
pub struct Pattern {
    /// The NFA. A thread that reaches the end of the program has matched.
    program: Vec<Instruction>,
    classes: Vec<Class>,
}

/// An NFA instruction. Jump distances are relative, so a repeated part of a program can be copied.
#[derive(Clone, Copy, Debug)]
enum Instruction {
    Char(u32),
    /// A character whose [`fold`] is this one.
    FoldedChar(char),
    /// An index into [`Pattern::classes`].
    Class(u32),
    Assert(Assertion),
    /// Continues both at the next instruction and at this distance.
    Split(i32),
    Jump(i32),
}

#[derive(Clone, Copy, Debug)]
enum Assertion {
    TextStart,
    TextEnd,
    LineStart,
    LineEnd,
    WordBoundary,
    NoWordBoundary,
}

/// Inclusive ranges of code points.
type Ranges = Arc<[(u32, u32)]>;

/// A character class: the union of its items, or the complement of that union.
#[derive(Clone, Debug)]
struct Class {
    items: Vec<ClassItem>,
    is_negated: bool,
    ignores_case: bool,
}

#[derive(Clone, Debug)]
struct ClassItem {
    ranges: Ranges,
    is_negated: bool,
}

/// The kind of character on one side of a position, as far as assertions distinguish it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Neighbor {
    None,
    Newline,
    Word,
    Other,
}

/// A state of the lazy DFA.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct State {
    /// The program counters of the NFA's threads after some input, in ascending order.
    threads: Arc<[usize]>,
    /// The last character of that input.
    before: Neighbor,
}

/// The error for a [`Matcher`] that has exceeded its step limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("matching the regular expression takes too long")]
pub struct TooManySteps;

/// Matches strings against one [`Pattern`].
#[derive(Debug)]
pub struct Matcher<'a> {
    pattern: &'a Pattern,
    steps_left: usize,
    states: Vec<State>,
    state_indexes: BTreeMap<State, usize>,
    /// Next state by state and input; `None` is the end of the string.
    transitions: BTreeMap<(usize, Option<char>), usize>,
    cache_size: usize,
    /// For each program counter, the value of `generation` when it was last visited.
    visited: Vec<usize>,
    generation: usize,
}

impl Pattern {
    /// Compiles `expression`, in a few milliseconds at most.
    ///
    /// Errors: RE2/J's description of the syntax error, or a message that the expression is too large.
    pub fn new(expression: &str) -> Result<Self, &'static str> {
        compile::compile(expression)
    }

    /// Returns a matcher that takes at most `steps_max` steps in total. Cached transitions are free.
    #[must_use]
    pub fn matcher(&self, steps_max: usize) -> Matcher<'_> {
        Matcher {
            pattern: self,
            steps_left: steps_max,
            states: Vec::new(),
            state_indexes: BTreeMap::new(),
            transitions: BTreeMap::new(),
            cache_size: 0,
            visited: vec![0; self.program.len() + 1],
            generation: 0,
        }
    }
}

impl Matcher<'_> {
    /// Returns `true` if the pattern matches all of `text`.
    ///
    /// Errors: matching exceeds the work limit.
    pub fn matches(&mut self, text: &str) -> Result<bool, TooManySteps> {
        let mut state = self.intern(State { threads: Arc::from([0]), before: Neighbor::None });
        for input in text.chars().map(Some).chain([None]) {
            state = match self.transitions.get(&(state, input)) {
                Some(next) => *next,
                None => self.add_transition(state, input)?,
            };
            if self.states[state].threads.is_empty() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Computes and caches the transition from the state with the index `from`. Returns the next state's
    /// index.
    fn add_transition(&mut self, mut from: usize, input: Option<char>) -> Result<usize, TooManySteps> {
        let state = self.states[from].clone();
        if self.cache_size > CACHE_SIZE_MAX {
            self.states.clear();
            self.state_indexes.clear();
            self.transitions.clear();
            self.cache_size = 0;
            // Clearing the cache has invalidated the index.
            from = self.intern(state.clone());
        }

        let next = self.step(&state, input)?;
        let to = self.intern(next);
        self.transitions.insert((from, input), to);
        self.cache_size += CACHE_ENTRY_SIZE;
        Ok(to)
    }

    /// Returns the index of `state` in `states`, to which it is added if it is new.
    fn intern(&mut self, state: State) -> usize {
        *self.state_indexes.entry(state).or_insert_with_key(|state| {
            self.cache_size += CACHE_ENTRY_SIZE + state.threads.len();
            self.states.push(state.clone());
            self.states.len() - 1
        })
    }

    /// Advances every thread over `input`. At the end of the string only a thread that has matched survives.
    fn step(&mut self, state: &State, input: Option<char>) -> Result<State, TooManySteps> {
        let Pattern { program, classes } = self.pattern;
        let after = Neighbor::of(input);
        let folded = input.map(fold);

        let mut stack = state.threads.to_vec();
        let mut next = Vec::new();
        self.generation += 1;

        // Each new transition is charged a fixed number of steps besides those for its instructions, because
        // even one with few threads allocates a state and adds to the cache.
        self.spend(4 * CACHE_ENTRY_SIZE)?;

        while let Some(at) = stack.pop() {
            self.spend(1)?;
            if std::mem::replace(&mut self.visited[at], self.generation) == self.generation {
                continue;
            }

            let target = |distance: i32| at.wrapping_add_signed(distance as isize);
            match program.get(at).copied() {
                // The thread has matched: it is at the end of both the program and the string.
                None if input.is_none() => next.push(at),

                // These instructions consume no input, so the thread continues in this step.
                Some(Instruction::Jump(distance)) => stack.push(target(distance)),
                Some(Instruction::Split(distance)) => stack.extend([at + 1, target(distance)]),
                Some(Instruction::Assert(assertion)) if assertion.holds(state.before, after) => {
                    stack.push(at + 1)
                }

                // These consume `input`, so the thread continues in the next step.
                Some(Instruction::Char(code)) if input.map(u32::from) == Some(code) => next.push(at + 1),
                Some(Instruction::FoldedChar(character)) if folded == Some(character) => next.push(at + 1),
                Some(Instruction::Class(index)) => {
                    let class = &classes[index as usize];
                    self.spend(class.items.iter().map(|item| item.ranges.len()).sum())?;
                    if input.is_some_and(|input| class.contains(input)) {
                        next.push(at + 1);
                    }
                }

                // The thread fails.
                None | Some(Instruction::Assert(_) | Instruction::Char(_) | Instruction::FoldedChar(_)) => {}
            }
        }

        next.sort_unstable();
        Ok(State { threads: next.into(), before: after })
    }

    fn spend(&mut self, steps: usize) -> Result<(), TooManySteps> {
        self.steps_left = self.steps_left.checked_sub(steps).ok_or(TooManySteps)?;
        Ok(())
    }
}

impl Class {
    fn contains(&self, input: char) -> bool {
        let variants = if self.ignores_case { [input, fold(input), upper(fold(input))] } else { [input; 3] };
        let is_in = |(first, last): &(u32, u32)| {
            variants.iter().any(|variant| (*first..=*last).contains(&u32::from(*variant)))
        };

        let is_in_union = self.items.iter().any(|item| item.ranges.iter().any(is_in) != item.is_negated);
        is_in_union != self.is_negated
    }
}

impl Neighbor {
    fn of(character: Option<char>) -> Self {
        match character {
            None => Self::None,
            Some('\n') => Self::Newline,
            Some('0'..='9' | 'A'..='Z' | '_' | 'a'..='z') => Self::Word,
            Some(_) => Self::Other,
        }
    }
}

impl Assertion {
    fn holds(self, before: Neighbor, after: Neighbor) -> bool {
        let is_word_boundary = (before == Neighbor::Word) != (after == Neighbor::Word);
        match self {
            Self::TextStart => before == Neighbor::None,
            Self::TextEnd => after == Neighbor::None,
            Self::LineStart => matches!(before, Neighbor::None | Neighbor::Newline),
            Self::LineEnd => matches!(after, Neighbor::None | Neighbor::Newline),
            Self::WordBoundary => is_word_boundary,
            Self::NoWordBoundary => !is_word_boundary,
        }
    }
}

/// Simple case folding: the same character for all cases of a letter.
fn fold(character: char) -> char {
    single(upper(character).to_lowercase()).unwrap_or(character)
}

fn upper(character: char) -> char {
    single(character.to_uppercase()).unwrap_or(character)
}

/// Returns the result of a case mapping, unless it has several characters, as `SS` for `ß`.
fn single(mut mapping: impl ExactSizeIterator<Item = char>) -> Option<char> {
    if mapping.len() == 1 { mapping.next() } else { None }
}
