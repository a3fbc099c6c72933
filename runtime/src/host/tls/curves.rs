//! What OpenSSL's servers use and *ring* lacks: the curve P-521, and ECDSA with SHA-512.
//!
//! The arithmetic is RustCrypto's. It is slower than *ring*'s, so servers are offered it last.

use p256::NistP256;
use p384::NistP384;
use p521::elliptic_curve::ff::{Field, PrimeField};
use p521::elliptic_curve::ops::Reduce;
use p521::elliptic_curve::point::AffineCoordinates;
use p521::elliptic_curve::sec1::{FromSec1Point, ModulusSize, ToSec1Point};
use p521::elliptic_curve::{
    CurveArithmetic, CurveGroup, FieldBytes, FieldBytesSize, Group, PublicKey,
};
use p521::{NistP521, SecretKey};
use ring::digest::{self, SHA256, SHA384, SHA512};
use rustls::crypto::{ActiveKeyExchange, SharedSecret, SupportedKxGroup};
use rustls::pki_types::{
    AlgorithmIdentifier, InvalidSignature, SignatureVerificationAlgorithm, alg_id,
};
use rustls::{Error, NamedGroup, PeerMisbehaved};
use x509_parser::asn1_rs::{FromDer, Integer};
use x509_parser::signature_value::EcdsaSigValue;
use zeroize::Zeroizing;

/// The first byte of a point with both coordinates, which is the only form in TLS.
pub(super) const UNCOMPRESSED: u8 = 4;

#[derive(Debug, Clone, Copy)]
pub(super) enum Curve {
    P256,
    P384,
    P521,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Hash {
    Sha256,
    Sha384,
    Sha512,
}

#[derive(Debug)]
pub(super) struct Ecdsa(pub(super) Curve, pub(super) Hash);

/// A server of TLS 1.2 presents a key on P-521 only if the client offers this exchange.
#[derive(Debug)]
pub(super) struct P521Group;

struct P521Exchange {
    secret: SecretKey,
    public: Vec<u8>,
}

impl SignatureVerificationAlgorithm for Ecdsa {
    fn verify_signature(
        &self,
        key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        let hash = match self.1 {
            Hash::Sha256 => &SHA256,
            Hash::Sha384 => &SHA384,
            Hash::Sha512 => &SHA512,
        };
        let verify = match self.0 {
            Curve::P256 => verify::<NistP256>,
            Curve::P384 => verify::<NistP384>,
            Curve::P521 => verify::<NistP521>,
        };
        verify(key, digest::digest(hash, message).as_ref(), signature).ok_or(InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        match self.0 {
            Curve::P256 => alg_id::ECDSA_P256,
            Curve::P384 => alg_id::ECDSA_P384,
            Curve::P521 => alg_id::ECDSA_P521,
        }
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        match self.1 {
            Hash::Sha256 => alg_id::ECDSA_SHA256,
            Hash::Sha384 => alg_id::ECDSA_SHA384,
            Hash::Sha512 => alg_id::ECDSA_SHA512,
        }
    }
}

impl SupportedKxGroup for P521Group {
    fn start(&self) -> Result<Box<dyn ActiveKeyExchange>, Error> {
        let mut bytes = Zeroizing::new([0; 66]);
        getrandom::fill(&mut bytes[..]).map_err(|_| Error::FailedToGetRandomBytes)?;
        bytes[0] &= 1;
        // Of all numbers with 521 bits, one in 2^260 is not a key.
        let secret =
            SecretKey::from_slice(&bytes[..]).map_err(|_| Error::FailedToGetRandomBytes)?;
        let public = secret.public_key().to_sec1_point(false).as_bytes().to_vec();
        Ok(Box::new(P521Exchange { secret, public }))
    }

    fn name(&self) -> NamedGroup {
        NamedGroup::secp521r1
    }
}

impl ActiveKeyExchange for P521Exchange {
    fn complete(self: Box<Self>, peer: &[u8]) -> Result<SharedSecret, Error> {
        let peer = public_key::<NistP521>(peer).ok_or(PeerMisbehaved::InvalidKeyShare)?;
        Ok(SharedSecret::from(&self.secret.diffie_hellman(&peer).raw_secret_bytes()[..]))
    }

    fn pub_key(&self) -> &[u8] {
        &self.public
    }

    fn group(&self) -> NamedGroup {
        NamedGroup::secp521r1
    }
}

/// Section 4.1.4 of SEC 1.
fn verify<C>(key: &[u8], digest: &[u8], signature: &[u8]) -> Option<()>
where
    C: CurveArithmetic<AffinePoint: FromSec1Point<C> + ToSec1Point<C>>,
    FieldBytesSize<C>: ModulusSize,
{
    let key = public_key::<C>(key)?.to_projective();
    let Ok(([], signature)) = EcdsaSigValue::from_der(signature) else { return None };
    let (r, s) = (scalar::<C>(&signature.r)?, scalar::<C>(&signature.s)?);
    // Only P-521 does not fill its bytes, and no digest is that long.
    let digest = &digest[..digest.len().min(FieldBytes::<C>::default().len())];
    let reduce = <C::Scalar as Reduce<FieldBytes<C>>>::reduce;
    let (e, inverse) = (reduce(&padded::<C>(digest)?), Field::invert(&s).into_option()?);
    let point = C::ProjectivePoint::generator() * (e * inverse) + key * (r * inverse);
    (!bool::from(point.is_identity()) && reduce(&point.to_affine().x()) == r).then_some(())
}

/// It is on the curve, and not the identity.
fn public_key<C>(bytes: &[u8]) -> Option<PublicKey<C>>
where
    C: CurveArithmetic<AffinePoint: FromSec1Point<C> + ToSec1Point<C>>,
    FieldBytesSize<C>: ModulusSize,
{
    PublicKey::from_sec1_bytes(bytes).ok().filter(|_| bytes.first() == Some(&UNCOMPRESSED))
}

/// It is above zero, and below the curve's order.
fn scalar<C: CurveArithmetic>(integer: &Integer<'_>) -> Option<C::Scalar> {
    let bytes = match integer.as_ref() {
        [0, rest @ ..] => rest,
        [0x80..=0xff, ..] => return None,
        bytes => bytes,
    };
    let scalar = C::Scalar::from_repr(padded::<C>(bytes)?).into_option()?;
    (!bool::from(scalar.is_zero())).then_some(scalar)
}

fn padded<C: CurveArithmetic>(number: &[u8]) -> Option<FieldBytes<C>> {
    let mut bytes = FieldBytes::<C>::default();
    let start = bytes.len().checked_sub(number.len())?;
    bytes[start..].copy_from_slice(number);
    Some(bytes)
}
