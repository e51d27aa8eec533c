package sqlkit

// The trial of Check is small in SQL, because each contender may need a connection of its own, and a
// default server has only 100 or 151.
const (
	CheckSlots  = 4
	CheckRacers = 2
)
