"""Instruments, and the conversion between decimals and the integers on the wire. Nothing is ever rounded."""

from dataclasses import dataclass
from decimal import Decimal, InvalidOperation
from fractions import Fraction
from typing import Literal

Side = Literal["buy", "sell"]
#: A price or quantity as an argument. Floats are refused, because most decimals have no exact float.
Number = Decimal | int | str


@dataclass(frozen=True)
class Scale:
    """What the integers of an instrument mean."""

    price_decimals: int
    quantity_exponent: int

    def price(self, units: int) -> Decimal:
        return Decimal(f"{units}e{-self.price_decimals}")

    def quantity(self, units: int) -> Decimal:
        return Decimal(f"{units * 10 ** max(self.quantity_exponent, 0)}e{min(self.quantity_exponent, 0)}")


@dataclass(frozen=True)
class Fee:
    """What one side of a trade on a funded instrument paid. It was deducted from what that side received."""

    asset: str
    amount: Decimal


@dataclass(frozen=True)
class Instrument:
    """An instrument's trading terms. Only `reference_data` fills in the fields from `name` on."""

    symbol: str
    scale: Scale
    tick_size: Decimal
    lot_size: Decimal
    price_min: Decimal
    price_max: Decimal
    quantity_max: Decimal
    name: str = ""
    base_currency: str = ""
    quote_currency: str = ""
    #: (lowest price, tick size), ascending. `tick_size` applies below the first.
    tick_bands: tuple[tuple[Decimal, Decimal], ...] = ()
    #: In ns since the Unix epoch; 0 = never.
    expires_at: int = 0
    #: As fractions: 0.001 is 0.1 %. None unless the instrument is funded.
    maker_fee: Decimal | None = None
    taker_fee: Decimal | None = None
    #: None until a contract is settled.
    settlement_price: Decimal | None = None
    #: The largest net position of a firm, and the smallest price times quantity of an order. None = no limit.
    position_max: Decimal | None = None
    order_notional_min: Decimal | None = None
    #: If set, a buyer pays its fee in the quote currency, and a buy holds a fee at this rate. Otherwise it pays in the base currency.
    quote_fee_max: Decimal | None = None
    #: The lowest and the highest price of the static collar. It moves with each Stock Directory message. None = there is none.
    price_band: tuple[Decimal, Decimal] | None = None

    def price_units(self, price: Number) -> int:
        """Raises ValueError if the price is out of range or finer than the scale. The venue checks the tick size."""
        unit = self.scale.price(1)
        return self._units("price", price, unit, unit, self.price_min, self.price_max)

    def quantity_units(self, quantity: Number) -> int:
        """Raises ValueError if the quantity is out of range or not a multiple of the lot size."""
        lot = self.lot_size
        return self._units("quantity", quantity, self.scale.quantity(1), lot, lot, self.quantity_max)

    def _units(self, field: str, given: Number, unit: Decimal, step: Decimal, low: Decimal, high: Decimal) -> int:
        if isinstance(given, float):
            raise TypeError(f"{field} {given} is a float: pass a Decimal or a string")
        try:
            value = Decimal(given)
            is_in_range = low <= value <= high
        except InvalidOperation:
            raise ValueError(f"{field} {given!r} is not a decimal number") from None
        if not is_in_range:
            raise ValueError(f"{field} {given} of {self.symbol} must be from {low:f} to {high:f}")
        if Fraction(value) % Fraction(step):
            raise ValueError(f"{field} {given} of {self.symbol} must be a multiple of {step:f}")
        return int(Fraction(value) / Fraction(unit))


def amount(units: int) -> Decimal:
    """Converts a balance, a transfer or a fee, which have 18 decimal places on the wire. Trailing zeros are dropped."""
    return Decimal(f"{Decimal(f'{units}e-18'):f}".rstrip("0").rstrip("."))


def text(field: bytes) -> str:
    """Decodes a field that is padded with spaces. It never fails: a ClOrdID may have any bytes."""
    return field.decode("latin-1").strip(" ")


def padded(name: str, value: str, width: int) -> bytes:
    """Encodes a text field. Raises ValueError if it does not fit."""
    if len(value) > width or not value.isascii():
        raise ValueError(f"the {name} must have at most {width} ASCII characters")
    return value.encode("ascii").ljust(width)
