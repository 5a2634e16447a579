"""Steps that change a shard's primary: switchovers and promotions."""
