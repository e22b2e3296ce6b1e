package keys

// figuresPrefixLen is the length of the result of Figures.
const figuresPrefixLen = 2 + 8

// Figures starts the keys of the figures that housekeeping removes at expiresMS. The state machine does not interpret the rest of a key.
func Figures(expiresMS int64) []byte {
	return AppendTime([]byte{KindExtended, ExtendedFigures}, expiresMS)
}

// IsFigures reports whether key is that of a row of figures.
func IsFigures(key []byte) bool {
	return len(key) >= figuresPrefixLen && key[0] == KindExtended && key[1] == ExtendedFigures
}
