//! Wire format of the AppendEntries response. openraft leaves this format to the transport.

use super::{LogIdOf, Types, VoteOf};
use openraft::raft::{AppendError, AppendResult};
use serde::{Deserialize, Serialize};

/// A follower's response to AppendEntries.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub enum AppendResponse {
    /// All entries were appended.
    Success,
    /// The follower lacks the log entry that precedes the entries in the request.
    Conflict,
    /// The follower has seen a higher vote.
    HigherVote(VoteOf<Types>),
}

impl From<AppendResult<Types>> for AppendResponse {
    fn from(result: AppendResult<Types>) -> Self {
        match result {
            Ok(_) => Self::Success,
            Err(AppendError::Conflict { log_id: _, hint: _ }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }
}

impl AppendResponse {
    /// Converts the response to openraft's result type. `previous` is the log ID just before the request's
    /// first entry. `last` is the ID of the request's last entry.
    ///
    /// If the follower reports a conflict although `previous` is `None`, returns `None`. A correct follower
    /// never sends that response.
    pub fn result(
        self,
        previous: Option<LogIdOf<Types>>,
        last: Option<LogIdOf<Types>>,
    ) -> Option<AppendResult<Types>> {
        Some(match self {
            Self::Success => Ok(last),
            Self::Conflict => Err(AppendError::Conflict { log_id: previous?, hint: None }),
            Self::HigherVote(vote) => Err(AppendError::HigherVote(vote)),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn responses_keep_their_wire_format() {
        let higher = r#"{"HigherVote":{"leader_id":{"term":3,"voted_for":"a"},"committed":true}}"#;
        let at = |index| Some(LogIdOf::<Types>::new_term_index(1, index));
        for text in [r#""Success""#, r#""Conflict""#, higher] {
            let result = serde_json::from_str::<AppendResponse>(text).unwrap().result(at(1), at(2)).unwrap();
            assert_eq!(serde_json::to_string(&AppendResponse::from(result)).unwrap(), text);
        }
        assert_eq!(AppendResponse::Success.result(at(1), at(2)), Some(Ok(at(2))));
        assert_eq!(AppendResponse::Conflict.result(None, at(2)), None);
    }
}
