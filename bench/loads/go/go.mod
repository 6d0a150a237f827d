module trivet/bench/load

go 1.27.0
