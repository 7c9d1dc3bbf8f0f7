//! Issues the certificates with which a group's sidecars and controllers authenticate each other.
//!
//! Valid certificates are kept. A certificate from another CA is never replaced, because the other sites may trust that
//! CA.

use std::fmt;
use std::time::Duration;

use anyhow::{Context, bail};
use bloodraven_sidecar_api::{certificate_expiry, verify_certificate_chain, verify_certificate_identity};
use bloodraven_types::Timestamp;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
};
use time::OffsetDateTime;

const DAY: Duration = Duration::from_secs(24 * 3600);
/// The lifetime of new certificates. It is long because only another run of `prepare` renews them.
const CERTIFICATE_LIFETIME: Duration = DAY.saturating_mul(3650);
/// A certificate is renewed within this time of its expiry, if the new one would last longer. `doctor` starts warning
/// later than that.
const RENEWAL_WINDOW: Duration = DAY.saturating_mul(30);
/// The tolerated clock skew between hosts.
const MAX_CLOCK_SKEW: Duration = Duration::from_secs(3600);
/// The CA's common name. A renewed CA keeps its name and key, so that the certificates it signed stay valid.
const CA_COMMON_NAME: &str = "bloodraven-sidecar-authority";

/// A request for a set of certificates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Order {
    pub(super) now: Timestamp,
    /// The signing CA. If `None`, one is created.
    pub(super) authority: Option<Certified>,
    /// Whether an earlier order created the CA. If so, it is renewed before it expires.
    pub(super) is_own: bool,
    pub(super) wanted: Vec<Wanted>,
}

/// One required certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Wanted {
    /// The DNS name that the certificate must be valid for.
    pub(super) name: String,
    /// The existing certificate and the CA certificate stored with it, which is empty if it comes from elsewhere.
    pub(super) present: Option<(Certified, String)>,
}

/// A certificate and its key, PEM. `Debug` does not show the key.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Certified {
    pub(crate) certificate: String,
    pub(crate) key: String,
}

impl fmt::Debug for Certified {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("…")
    }
}

/// The result of an [`Order`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Issue {
    /// The CA, if it was created or renewed.
    pub(super) authority: Option<Made>,
    /// The CA certificate to trust from now on. Empty if there is no CA and none was created.
    pub(super) trusted: String,
    /// The outcome for each name, in the sequence of [`Order::wanted`].
    pub(super) certificates: Vec<Outcome>,
}

/// The outcome for one name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The existing certificate is valid.
    Sound,
    /// A certificate was issued.
    Made(Made),
    /// The existing certificate was kept despite this problem.
    Left(String),
}

/// A newly issued certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Made {
    /// The reason for issuing it.
    pub(super) why: String,
    pub(super) certified: Certified,
}

/// Issues the certificates that are missing, invalid or about to expire.
pub(super) fn issue_certificates(order: &Order) -> anyhow::Result<Issue> {
    let assessed: Vec<Assessment> = order.wanted.iter().map(|wanted| assess(order, wanted)).collect();
    let renewed = renew_ca_if_expiring(order)?;
    let is_needed = renewed.is_some() || assessed.iter().any(|one| matches!(one, Assessment::Stale(_)));
    if !is_needed {
        let trusted = order.authority.as_ref().map(|authority| authority.certificate.clone());
        return Ok(Issue {
            authority: None,
            trusted: trusted.unwrap_or_default(),
            certificates: assessed.into_iter().map(Assessment::into_unchanged_outcome).collect(),
        });
    }
    let made = match (&order.authority, renewed) {
        (None, _) if assessed.iter().any(|one| matches!(one, Assessment::Foreign(_))) => {
            bail!(
                "certificate Secrets exist for the group, but the CA that signed them was not found; specify it with \
                 --authority, or delete the Secrets"
            )
        }
        (None, _) => Some(Made {
            why: "does not exist".to_owned(),
            certified: create_authority(order.now, CA_COMMON_NAME)?,
        }),
        (Some(_), renewed) => renewed,
    };
    let signer = made.as_ref().map(|made| &made.certified).or(order.authority.as_ref());
    let signer = signer.context("no CA is available")?;
    let certificates = order
        .wanted
        .iter()
        .zip(assessed)
        .map(|(wanted, assessed)| match assessed {
            // Each Secret includes the CA certificate, so each must be reissued with the renewed one.
            Assessment::Valid if made.is_some() => issue_certificate(order.now, signer, wanted, "its CA was renewed"),
            Assessment::Stale(why) => issue_certificate(order.now, signer, wanted, &why),
            other @ (Assessment::Valid | Assessment::Foreign(_)) => Ok(other.into_unchanged_outcome()),
        });
    Ok(Issue {
        certificates: certificates.collect::<Result<_, _>>()?,
        trusted: signer.certificate.clone(),
        authority: made,
    })
}

/// The state of an existing certificate.
enum Assessment {
    /// The certificate is valid for long enough.
    Valid,
    /// The certificate must be reissued for this reason.
    Stale(String),
    /// The certificate was not signed by our CA, and has this problem.
    Foreign(String),
}

impl Assessment {
    fn into_unchanged_outcome(self) -> Outcome {
        match self {
            Self::Valid => Outcome::Sound,
            Self::Stale(why) | Self::Foreign(why) => Outcome::Left(why),
        }
    }
}

fn assess(order: &Order, wanted: &Wanted) -> Assessment {
    let Some((present, bundled_ca)) = &wanted.present else {
        return Assessment::Stale("does not exist".to_owned());
    };
    let end = certificate_expiry(&present.certificate);
    let ends = end.filter(|end| *end <= order.now.after(RENEWAL_WINDOW));
    let ends = ends.map(|end| format!("it expires at {end}"));
    let authority = order.authority.as_ref();
    if authority.is_some_and(|authority| authority.certificate == present.certificate) {
        // This is the CA itself. Only its expiry is checked, because it is renewed at its source.
        return ends.map_or(Assessment::Valid, Assessment::Foreign);
    }
    // Verify an expired certificate as of a time when it was still valid.
    let at = end.filter(|end| *end <= order.now).map_or(order.now, shortly_before);
    let foreign = |why: &str| match &ends {
        Some(ends) => Assessment::Foreign(format!("{ends}, and {why}")),
        None => Assessment::Foreign(why.to_owned()),
    };
    let Some(authority) = authority else {
        return foreign("its CA is unknown");
    };
    if let Err(why) = verify_certificate_chain(&present.certificate, &authority.certificate, at) {
        return foreign(&format!("it is not signed by the current CA ({why})"));
    }
    // Reissuing helps only if the CA expires later, because no certificate outlives its CA.
    if let Some(ends) = ends.filter(|_| end < certificate_expiry(&authority.certificate)) {
        return Assessment::Stale(ends);
    }
    let proves =
        |authority: &str| verify_certificate_identity(&present.certificate, &present.key, authority, &wanted.name, at);
    if let Err(why) = proves(&authority.certificate) {
        return Assessment::Stale(why.to_string());
    }
    match proves(bundled_ca) {
        Err(why) if !bundled_ca.is_empty() => {
            Assessment::Stale(format!("verification against its ca.crt failed: {why}"))
        }
        Ok(()) | Err(_) => Assessment::Valid,
    }
}

/// A time shortly before the expiry `end`.
fn shortly_before(end: Timestamp) -> Timestamp {
    Timestamp::from_unix_seconds(end.inner().as_second() - 60)
}

/// Renews the CA if the plugin manages it and it expires soon.
fn renew_ca_if_expiring(order: &Order) -> anyhow::Result<Option<Made>> {
    let Some(present) = order.authority.as_ref().filter(|_| order.is_own) else {
        return Ok(None);
    };
    let end = certificate_expiry(&present.certificate).context("cannot parse the CA certificate")?;
    if end > order.now.after(RENEWAL_WINDOW) {
        return Ok(None);
    }
    let key = KeyPair::from_pem(&present.key).context("parsing the CA key")?;
    Ok(Some(Made {
        why: format!("it expires at {end}"),
        certified: create_ca(order.now, CA_COMMON_NAME, &key)?,
    }))
}

/// Creates a CA with a new key.
pub(crate) fn create_authority(now: Timestamp, name: &str) -> anyhow::Result<Certified> {
    create_ca(now, name, &KeyPair::generate().context("generating the CA key")?)
}

fn create_ca(now: Timestamp, name: &str, key: &KeyPair) -> anyhow::Result<Certified> {
    let mut parameters = CertificateParams::new(Vec::<String>::new()).context("building the CA certificate")?;
    parameters.distinguished_name.push(DnType::CommonName, name);
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    set_validity(&mut parameters, now, now.after(CERTIFICATE_LIFETIME))?;
    let certificate = parameters.self_signed(key).context("signing the CA certificate")?;
    Ok(Certified {
        certificate: certificate.pem(),
        key: key.serialize_pem(),
    })
}

/// Issues a server and client certificate that expires no later than its CA.
pub(crate) fn sign_certificate(now: Timestamp, signer: &Certified, names: &[String]) -> anyhow::Result<Certified> {
    let name = names.first().context("a certificate needs a name")?;
    let doing = || format!("issuing a certificate for {name}");
    let authority_key = KeyPair::from_pem(&signer.key).context("parsing the CA key")?;
    let issuer = Issuer::from_ca_cert_pem(&signer.certificate, authority_key).context("parsing the CA certificate")?;
    let end = certificate_expiry(&signer.certificate).context("cannot parse the CA certificate")?;
    if end <= now {
        bail!(
            "the CA expired at {end}; renew it at its source, delete the Secrets with its certificates, and run \
             prepare again"
        );
    }
    let mut parameters = CertificateParams::new(names).with_context(doing)?;
    parameters.distinguished_name.push(DnType::CommonName, "bloodraven");
    parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    parameters.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    set_validity(&mut parameters, now, now.after(CERTIFICATE_LIFETIME).min(end))?;
    let key = KeyPair::generate().with_context(doing)?;
    let certified = Certified {
        certificate: parameters.signed_by(&key, &issuer).with_context(doing)?.pem(),
        key: key.serialize_pem(),
    };
    // Never return a certificate that its peers would reject.
    verify_certificate_identity(&certified.certificate, &certified.key, &signer.certificate, name, now)
        .map_err(anyhow::Error::msg)
        .with_context(doing)?;
    Ok(certified)
}

fn issue_certificate(now: Timestamp, signer: &Certified, wanted: &Wanted, why: &str) -> anyhow::Result<Outcome> {
    Ok(Outcome::Made(Made {
        why: why.to_owned(),
        certified: sign_certificate(now, signer, std::slice::from_ref(&wanted.name))?,
    }))
}

fn set_validity(parameters: &mut CertificateParams, now: Timestamp, end: Timestamp) -> anyhow::Result<()> {
    let date = |moment: Timestamp| OffsetDateTime::from_unix_timestamp(moment.inner().as_second());
    let clocks = i64::try_from(MAX_CLOCK_SKEW.as_secs())?;
    parameters.not_before = date(now)? - time::Duration::seconds(clocks);
    parameters.not_after = date(end)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    const NAME: &str = "iad.orders.shop.sidecar.bloodraven";

    fn now() -> Timestamp {
        "2026-04-20T14:40:00Z".parse().unwrap()
    }

    fn days_from_now(days: u32) -> Timestamp {
        now().after(DAY * days)
    }

    fn order(authority: Option<&Certified>, present: Option<(Certified, String)>, now: Timestamp) -> Order {
        Order {
            now,
            authority: authority.cloned(),
            is_own: true,
            wanted: vec![Wanted {
                name: NAME.to_owned(),
                present,
            }],
        }
    }

    fn issued_certificate(issue: &Issue) -> &Made {
        match issue.certificates.as_slice() {
            [Outcome::Made(made)] => made,
            other => panic!("{other:?}"),
        }
    }

    /// The first order creates the CA and a certificate that is valid only for its own name. A second order changes
    /// nothing.
    #[test]
    fn what_is_missing_is_made_once() {
        let first = issue_certificates(&order(None, None, now())).unwrap();
        let (own, authority) = (
            issued_certificate(&first).certified.clone(),
            first.authority.clone().unwrap().certified,
        );
        assert_eq!(first.trusted, authority.certificate);
        verify_certificate_identity(&own.certificate, &own.key, &first.trusted, NAME, now()).unwrap();
        verify_certificate_identity(
            &own.certificate,
            &own.key,
            &first.trusted,
            "pdx.orders.shop.sidecar.bloodraven",
            now(),
        )
        .unwrap_err();
        let second = issue_certificates(&order(
            Some(&authority),
            Some((own, first.trusted.clone())),
            days_from_now(3000),
        ))
        .unwrap();
        assert_eq!((second.authority, second.certificates), (None, vec![Outcome::Sound]));
    }

    /// The certificate and the CA are renewed before they expire. The CA keeps its key, so sites with old and new files
    /// still trust each other.
    #[test]
    fn what_ends_soon_is_renewed() {
        let first = issue_certificates(&order(None, None, now())).unwrap();
        let (old, authority) = (
            issued_certificate(&first).certified.clone(),
            first.authority.clone().unwrap().certified,
        );
        let soon = days_from_now(3640);
        let renewed = issue_certificates(&order(
            Some(&authority),
            Some((old.clone(), first.trusted.clone())),
            soon,
        ))
        .unwrap();
        let own = &issued_certificate(&renewed).certified;
        assert!(
            certificate_expiry(&own.certificate).unwrap() > days_from_now(7000),
            "{renewed:?}"
        );
        verify_certificate_identity(&own.certificate, &own.key, &first.trusted, NAME, soon).unwrap();
        verify_certificate_identity(&old.certificate, &old.key, &renewed.trusted, NAME, soon).unwrap();
    }

    /// An external CA that expires soon is reported, and still signs missing certificates until its own expiry. They
    /// are not reissued on every run.
    #[test]
    fn certificates_expire_no_later_than_their_ca() {
        let first = issue_certificates(&order(None, None, now())).unwrap();
        let authority = first.authority.unwrap().certified;
        let soon = days_from_now(3640);
        let ask = |present| {
            let mut order = order(Some(&authority), present, soon);
            order.is_own = false;
            order.wanted.push(Wanted {
                name: CA_COMMON_NAME.to_owned(),
                present: Some((authority.clone(), String::new())),
            });
            issue_certificates(&order).unwrap().certificates
        };
        let expiry_note = Outcome::Left(format!("it expires at {}", days_from_now(3650)));
        let first = ask(None);
        let [Outcome::Made(made), ends] = first.as_slice() else {
            panic!("no certificate was issued")
        };
        assert_eq!(
            (certificate_expiry(&made.certified.certificate), ends),
            (Some(days_from_now(3650)), &expiry_note)
        );
        let again = ask(Some((made.certified.clone(), authority.certificate.clone())));
        assert_eq!(again, [Outcome::Sound, expiry_note]);
    }

    /// A certificate from another CA is kept. If the CA is unknown, no second CA is created.
    #[test]
    fn certificates_from_another_ca_are_left_alone() {
        let other = issue_certificates(&order(None, None, now())).unwrap();
        let theirs = Some((issued_certificate(&other).certified.clone(), other.trusted.clone()));
        let ours = issue_certificates(&order(None, None, now()))
            .unwrap()
            .authority
            .unwrap()
            .certified;
        for authority in [Some(&ours), None] {
            let issue = issue_certificates(&order(authority, theirs.clone(), now())).unwrap();
            assert_eq!(issue.authority, None);
            assert_matches!(issue.certificates.as_slice(), [Outcome::Left(_)], "{issue:?}");
        }
        let mut two = order(None, theirs, now());
        two.wanted.push(Wanted {
            name: "pdx.orders.shop.sidecar.bloodraven".to_owned(),
            present: None,
        });
        let refused = issue_certificates(&two).unwrap_err();
        assert!(refused.to_string().contains("specify it"), "{refused}");
    }

    /// A certificate that our CA did not sign is kept, even if it is empty or has no `ca.crt`. One that our CA signed
    /// is valid without `ca.crt`, which may come from elsewhere.
    #[test]
    fn only_certificates_from_our_ca_are_reissued() {
        let first = issue_certificates(&order(None, None, now())).unwrap();
        let authority = first.authority.clone().unwrap().certified;
        let other = issue_certificates(&order(None, None, now())).unwrap();
        let nothing = Certified {
            certificate: String::new(),
            key: String::new(),
        };
        for (present, is_ours) in [
            (issued_certificate(&first).certified.clone(), true),
            (issued_certificate(&other).certified.clone(), false),
            (nothing, false),
        ] {
            let issue = issue_certificates(&order(Some(&authority), Some((present, String::new())), now())).unwrap();
            let is_left = matches!(issue.certificates.as_slice(), [Outcome::Left(_)]);
            assert_eq!(
                (is_left, issue.certificates == [Outcome::Sound]),
                (!is_ours, is_ours),
                "{issue:?}"
            );
        }
    }

    /// A certificate with the wrong name or key is reissued.
    #[test]
    fn invalid_certificates_are_reissued() {
        let first = issue_certificates(&order(None, None, now())).unwrap();
        let (own, authority) = (
            issued_certificate(&first).certified.clone(),
            first.authority.clone().unwrap().certified,
        );
        let torn = Certified {
            key: authority.key.clone(),
            ..own
        };
        let again = issue_certificates(&order(Some(&authority), Some((torn, first.trusted.clone())), now())).unwrap();
        assert!(issued_certificate(&again).why.contains("key"), "{again:?}");
    }
}
