from random import Random

import pytest
from gauntlet.harness.bench.generator_job import histogram
from gauntlet.harness.bench.histogram import DIGITS, LONGEST_US


@pytest.mark.parametrize("size", [0, 1, 7, 5000])
def test_it_agrees_with_the_library_that_wrote_earlier_baselines(size):
    library = pytest.importorskip("hdrh.histogram").HdrHistogram
    ours, theirs, random = histogram(), library(1, LONGEST_US, DIGITS), Random(size)
    edges = [1, 2047, 2048, 2049, 4095, 4096, LONGEST_US]
    for value in (edges + [int(LONGEST_US ** random.random()) for _ in range(size)])[:size]:
        count = random.randint(1, 20_000)
        ours.record_value(value, count)
        theirs.record_value(value, count)
    for each in (ours, histogram(theirs.encode()), library.decode(ours.encode())):
        assert each.get_total_count() == theirs.get_total_count()
        for percentile in (1, 25, 50, 75, 99, 99.9, 100):
            assert each.get_value_at_percentile(percentile) == theirs.get_value_at_percentile(percentile)
