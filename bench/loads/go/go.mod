module trivet/bench/load

go 1.26.0
