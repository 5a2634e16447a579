"""Amount, rate and remaining time of a transfer."""

from redkeep.model.network.transfer import RateMeter, Transfer

MB = 2**20


def test_the_rate_forgets_the_first_burst():
    meter = RateMeter()
    assert meter.read(Transfer(0, 100 * MB), 0).rate is None
    shown = [meter.read(Transfer((20 + second) * MB, 100 * MB), second) for second in range(1, 31)]
    assert (shown[-1].rate, shown[-1].seconds_left) == (MB, 50)


def test_a_transfer_that_starts_over_has_no_rate_yet():
    meter = RateMeter()
    meter.read(Transfer(5 * MB), 0)
    assert meter.read(Transfer(MB), 5).rate is None


def test_an_estimate_that_was_passed_is_not_shown():
    assert "about" not in Transfer(3 * MB, 2 * MB, MB).text
    assert "left" not in Transfer(MB, 2 * MB, 0).text
