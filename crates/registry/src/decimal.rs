//! Decimal numbers of any size, which are read from text and compared without rounding.

use std::cmp::Ordering;

use num_bigint::BigUint;

/// Number of digits of the largest `i128`.
const I128_DIGIT_COUNT: usize = 39;

/// The number `digits` × 10^-`scale`, as it was written: `1.50` has the digits `150` and the scale 2.
#[derive(Clone, Debug)]
pub(crate) struct Decimal {
    is_negative: bool,
    /// ASCII digits without leading zeros, so zero has none.
    digits: String,
    scale: i64,
}

impl Decimal {
    /// Parses a number such as `-1.5e3`. Unlike JSON, it allows `+1`, `007`, `.5` and `5.`.
    pub fn parse(text: &str) -> Option<Self> {
        let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
        let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let exponent: i32 = exponent.parse().ok()?;

        let digits = || whole.chars().chain(fraction.chars());
        if digits().next().is_none() || !digits().all(|digit| digit.is_ascii_digit()) {
            return None;
        }

        Some(Self {
            is_negative: text.starts_with('-'),
            digits: digits().skip_while(|digit| *digit == '0').collect(),
            scale: fraction.len() as i64 - i64::from(exponent),
        })
    }

    /// Returns the number of digits that were written after the point, less the exponent.
    pub const fn scale(&self) -> i64 {
        self.scale
    }

    /// Returns the sign and the digits of the number × 10^`scale`, or `None` if that product has a fraction
    /// or more than `digit_count_max` digits. For example, -1.5 with the scale 3 gives `-1500`.
    pub fn unscaled(&self, scale: i64, digit_count_max: usize) -> Option<String> {
        let significant = self.significant_digits();
        if significant.is_empty() {
            return Some("0".to_owned());
        }

        let digit_count = usize::try_from(self.magnitude() + scale).ok()?;
        let zero_count = digit_count.checked_sub(significant.len())?;
        if digit_count > digit_count_max {
            return None;
        }

        let sign = if self.is_negative { "-" } else { "" };
        Some([sign, significant, &"0".repeat(zero_count)].concat())
    }

    /// Returns the number × 10^`scale`, if that is an integer in the range of `T`.
    pub fn to_integer<T: TryFrom<i128>>(&self, scale: i64) -> Option<T> {
        let integer: i128 = self.unscaled(scale, I128_DIGIT_COUNT)?.parse().ok()?;
        T::try_from(integer).ok()
    }

    /// Compares the values, so `1.50` equals `15e-1`.
    pub fn compare(&self, other: &Self) -> Ordering {
        if self.signum() != other.signum() || self.signum() == 0 {
            return self.signum().cmp(&other.signum());
        }

        let by_magnitude = self.magnitude().cmp(&other.magnitude());
        let absolute = by_magnitude.then_with(|| self.significant_digits().cmp(other.significant_digits()));
        if self.is_negative { absolute.reverse() } else { absolute }
    }

    /// Returns the text that all equal numbers share: `15e-1` for 1.50.
    pub fn canonical_text(&self) -> String {
        if self.signum() == 0 {
            return "0".to_owned();
        }

        let sign = if self.is_negative { "-" } else { "" };
        format!("{sign}{}e{}", self.significant_digits(), self.exponent())
    }

    /// Returns `true` if the number has no fraction, however it was written.
    pub fn is_integer(&self) -> bool {
        self.signum() == 0 || self.exponent() >= 0
    }

    /// Returns whether the number is `factor` times an integer, or `None` if `factor` is zero.
    pub fn is_multiple_of(&self, factor: &Self) -> Option<bool> {
        // Zero has no significant digits.
        let divisor: BigUint = factor.significant_digits().parse().ok()?;
        let Ok(dividend) = self.significant_digits().parse::<BigUint>() else { return Some(true) };

        // The number must not end at a lower power of ten than the factor. For example, no multiple of 0.1
        // ends like 0.25.
        let Ok(zero_count) = u64::try_from(self.exponent() - factor.exponent()) else { return Some(false) };

        // This divides the significant digits, followed by `zero_count` zeros. Each zero adds only the prime
        // factors 2 and 5, and the divisor has fewer of each than it has bits. So more zeros change nothing.
        let zeros = BigUint::from(10_u8).pow(zero_count.min(divisor.bits()) as u32);
        Some(dividend * zeros % divisor == BigUint::ZERO)
    }

    /// Returns the power of ten of the last significant digit: 2 for 1200, and -2 for 0.05.
    fn exponent(&self) -> i64 {
        self.magnitude() - self.significant_digits().len() as i64
    }

    fn signum(&self) -> i8 {
        if self.digits.is_empty() {
            return 0;
        }
        if self.is_negative { -1 } else { 1 }
    }

    /// Returns the position of the first digit relative to the point: 2 for 12.5, and -1 for 0.05.
    fn magnitude(&self) -> i64 {
        self.digits.len() as i64 - self.scale
    }

    fn significant_digits(&self) -> &str {
        self.digits.trim_end_matches('0')
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_ordered_by_value() {
        let ascending = [
            "-1e400",
            "-10 -1e1",
            "-9.5",
            "0 -0.0 0e9",
            "1e-400",
            ".1 0.10",
            "0.10000000000000000001",
            "+7 007",
        ];
        let mut numbers = Vec::new();
        for (rank, equal) in ascending.iter().enumerate() {
            numbers.extend(equal.split(' ').map(|text| (rank, Decimal::parse(text).unwrap())));
        }

        for (left_rank, left) in &numbers {
            for (right_rank, right) in &numbers {
                assert_eq!(left.compare(right), left_rank.cmp(right_rank), "{left:?} {right:?}");
            }
        }
    }

    #[test]
    fn only_a_whole_number_in_range_is_an_integer() {
        let integer = |text| Decimal::parse(text)?.to_integer::<i8>(0);

        assert_eq!(["-1.28e2", "1e2", "5.00"].map(integer), [Some(-128), Some(100), Some(5)]);
        for text in ["128", "1.5", "0.05", "1e2000000000", "", ".", "-", "1e", "--1", "NaN"] {
            assert_eq!(integer(text), None, "{text}");
        }
    }
}
