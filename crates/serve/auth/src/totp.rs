//! Time-based one-time codes (RFC 6238) as the second factor of a password login, and their recovery codes.

use crate::credentials::{check_password, digest, random};
use crate::{AuditEvent, Authorizer};
use data_encoding::BASE32_NOPAD;
use gantry_http_server::ApiError;
use gantry_rbac::api::{Login, NewTotp};
use gantry_rbac::edit::Step;
use gantry_rbac::record::Totp;
use http::StatusCode;
use jiff::{SignedDuration, Timestamp};
use ring::hmac;

const STEP_SECS: i64 = 30;
/// RFC 4226 requires at least 128 bits.
const SECRET_LEN: std::ops::RangeInclusive<usize> = 16..=64;
const RECOVERY_CODES: usize = 10;
/// After this many wrong codes, each further one doubles the delay, up to a day.
const FREE_ATTEMPTS: u32 = 5;
const FIRST_DELAY: SignedDuration = SignedDuration::from_secs(30);
const MAX_DELAY: SignedDuration = SignedDuration::from_hours(24);

/// Returns the code of a time step (RFC 4226, section 5.3).
fn code_at(secret: &[u8], step: i64) -> String {
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, secret), &step.to_be_bytes());
    let bytes = tag.as_ref().iter().skip(usize::from(tag.as_ref()[19] & 0xf)).take(4);
    let number = bytes.fold(0, |number, byte| number << 8 | u32::from(*byte)) & 0x7fff_ffff;
    format!("{:06}", number % 1_000_000)
}

/// Hashes a code without the separators and the case, which people type as they like.
fn hash(code: &str) -> String {
    digest(&code.replace([' ', '-'], "").to_ascii_lowercase())
}

/// Returns the record after `code` was used up, or `None` if it is wrong. Clocks may differ by one step.
/// Recovery codes cannot be guessed, so they work during a delay too, and nobody can lock their owner out.
fn redeem(totp: &Totp, code: &str, now: Timestamp) -> Option<Totp> {
    let (mut totp, given, step) = (totp.clone(), hash(code), now.as_second() / STEP_SECS);
    if !totp.recovery_codes.remove(&given) {
        let secret = BASE32_NOPAD.decode(totp.secret.as_bytes()).ok()?;
        // Comparing hashes tells nothing about the code, however long it takes.
        let is_right = |step: &i64| *step > totp.last_step && hash(&code_at(&secret, *step)) == given;
        totp.last_step = (step - 1..=step + 1).rfind(is_right).filter(|_| now >= totp.retry_at)?;
    }
    Some(Totp { failures: 0, retry_at: Timestamp::default(), ..totp })
}

/// Returns the record after a wrong code.
fn count_failure(totp: &Totp, now: Timestamp) -> Totp {
    let failures = totp.failures.saturating_add(1);
    let delay = |excess| FIRST_DELAY.saturating_mul(2_i32.saturating_pow(excess)).min(MAX_DELAY);
    let retry_at = failures.checked_sub(FREE_ATTEMPTS).and_then(|excess| now.checked_add(delay(excess)).ok());
    Totp { failures, retry_at: retry_at.unwrap_or_default(), ..totp.clone() }
}

/// Verifies a password, and the code of a user who has a second factor. Returns the steps that must be part
/// of the edit that the login allows, because they use the code up.
///
/// # Errors
///
/// Fails like [`check_password`]. Also returns 401 for a missing or wrong code, and 429 after too many.
pub async fn check_login(
    authorizer: &Authorizer,
    audit_event: &AuditEvent,
    login: &Login,
) -> Result<Vec<Step>, ApiError> {
    let unchanged = check_password(authorizer, audit_event, &login.user, &login.password).await?;
    let policy = crate::policy(authorizer)?;
    let Some((entry, totp)) = policy.entry::<Totp>(&login.user) else { return Ok(vec![unchanged]) };
    if login.code.is_empty() {
        audit_event.has_result("right password, no one-time code");
        return Err(ApiError::code_required());
    }
    let now = authorizer.node.cluster.now();
    if let Some(used) = redeem(totp, &login.code, now) {
        let is_recovery = used.recovery_codes != totp.recovery_codes;
        audit_event.has_result(if is_recovery { "recovery code" } else { "one-time code" });
        return Ok(vec![unchanged, Step::Replace(used.into(), entry.version)]);
    }
    audit_event.has_result("right password, wrong one-time code");
    if now < totp.retry_at {
        let message = format!(
            "too many wrong one-time codes: try again at {:.0}, or use a recovery code",
            totp.retry_at
        );
        return Err(ApiError::new(StatusCode::TOO_MANY_REQUESTS, message));
    }
    // Of concurrent attempts on any managers, only one can replace this version. The others fail with the
    // same conflict, whether their code is right or wrong.
    authorizer
        .node
        .cluster
        .edit_rbac(vec![Step::Replace(count_failure(totp, now).into(), entry.version)])
        .await?;
    Err(ApiError::unauthorized("the one-time code is incorrect, or was already used"))
}

/// Returns a user's new second factor, and its recovery codes.
///
/// # Errors
///
/// Returns 400 if the secret is invalid, or the code does not belong to it.
pub fn enroll(user: &str, new: &NewTotp, now: Timestamp) -> Result<(Totp, Vec<String>), ApiError> {
    if !BASE32_NOPAD.decode(new.secret.as_bytes()).is_ok_and(|it| SECRET_LEN.contains(&it.len())) {
        return Err(ApiError::bad_request(
            "invalid secret: expected 16 to 64 bytes in Base32, without padding",
        ));
    }
    let totp = Totp { name: user.to_owned(), secret: new.secret.clone(), ..Totp::default() };
    let totp = redeem(&totp, &new.code, now).ok_or_else(|| {
        ApiError::bad_request(
            "the one-time code is incorrect. Check the clocks of your device and of the server",
        )
    })?;
    let generate = |_| {
        let text = BASE32_NOPAD.encode(&random::<10>()?).to_ascii_lowercase();
        Ok(format!("{}-{}", &text[..8], &text[8..]))
    };
    let codes: Vec<String> = (0..RECOVERY_CODES).map(generate).collect::<Result<_, ApiError>>()?;
    Ok((Totp { recovery_codes: codes.iter().map(|it| hash(it)).collect(), ..totp }, codes))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECRET: &[u8] = b"12345678901234567890";

    #[test]
    fn codes_are_those_of_rfc_6238() {
        for (time, code) in [(59, "287082"), (1_111_111_109, "081804"), (20_000_000_000, "353130")] {
            assert_eq!(code_at(SECRET, time / STEP_SECS), code);
        }
    }

    #[test]
    fn a_year_allows_few_guesses_but_always_a_recovery_code() {
        let (secret, recovery_codes) = (BASE32_NOPAD.encode(SECRET), [hash("recovery")].into());
        let (mut totp, start) =
            (Totp { secret, recovery_codes, ..Totp::default() }, Timestamp::from_second(3000).unwrap());
        while totp.retry_at < start + SignedDuration::from_hours(365 * 24) {
            totp = count_failure(&totp, totp.retry_at.max(start));
        }
        assert!(totp.failures < 400, "{}", totp.failures);
        assert!(redeem(&totp, &code_at(SECRET, 100), start).is_none());
        let recovered = redeem(&totp, "recovery", start).unwrap();
        assert!(redeem(&recovered, &code_at(SECRET, 100), start).is_some());
    }

    #[test]
    fn a_code_works_once_and_only_around_its_time() {
        let at = |step: i64| Timestamp::from_second(step * STEP_SECS).unwrap();
        let new =
            NewTotp { secret: BASE32_NOPAD.encode(SECRET), code: code_at(SECRET, 100), ..NewTotp::default() };
        assert!(enroll("ada", &new, at(102)).is_err());
        let (totp, codes) = enroll("ada", &new, at(100)).unwrap();
        let works = |step, now| redeem(&totp, &code_at(SECRET, step), at(now)).is_some();
        assert_eq!([99, 100, 101, 102].map(|step| works(step, 100)), [false, false, true, false]);
        assert_eq!([108, 109, 111, 112].map(|step| works(step, 110)), [false, true, true, false]);

        let left = redeem(&totp, &codes[0].to_uppercase(), at(500)).unwrap();
        assert!(redeem(&left, &codes[0], at(500)).is_none() && redeem(&left, &codes[1], at(500)).is_some());
        assert!(redeem(&left, "-", at(500)).is_none());
    }
}
