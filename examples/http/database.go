package main

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
)

// Airport is a row of the database, and the value of the cache.
type Airport struct {
	IATA string `json:"iata"` // three letters, the key
	Name string `json:"name"`
	City string `json:"city"`
}

// A database is the source behind the cache. Implement it with your queries, which must obey their context.
//
// On MySQL and MariaDB, save needs a transaction, even for one statement. Otherwise a cancelled statement can commit
// after its invalidation, and the old row stays cached.
type database interface {
	airport(ctx context.Context, code string) (Airport, error)
	save(ctx context.Context, airport Airport) error
}

// errNoRows stands for your driver's error, such as sql.ErrNoRows.
var errNoRows = errors.New("no rows")

// errNoConnection means that save has sent nothing. Join it with the error of db.Conn or db.BeginTx.
var errNoConnection = errors.New("no database connection")

// A fileDatabase keeps one file for each saved airport, so the nodes on one machine share it without any set-up.
type fileDatabase struct{ dir string }

var initialAirports = map[string]Airport{
	"JFK": {"JFK", "John F. Kennedy", "New York"},
	"LHR": {"LHR", "Heathrow", "London"},
	"SIN": {"SIN", "Singapore Changi", "Singapore"},
}

func (db fileDatabase) airport(_ context.Context, code string) (Airport, error) {
	data, err := os.ReadFile(filepath.Join(db.dir, code))
	if errors.Is(err, fs.ErrNotExist) {
		if airport, ok := initialAirports[code]; ok {
			return airport, nil
		}
		return Airport{}, errNoRows
	}
	if err != nil {
		return Airport{}, err
	}
	var airport Airport
	err = json.Unmarshal(data, &airport)
	return airport, err
}

func (db fileDatabase) save(_ context.Context, airport Airport) error {
	if err := os.MkdirAll(db.dir, 0o700); err != nil {
		return errors.Join(errNoConnection, err)
	}
	file, err := os.CreateTemp(db.dir, "new-")
	if err != nil {
		return err
	}
	err = errors.Join(json.NewEncoder(file).Encode(airport), file.Close())
	if err != nil {
		return errors.Join(err, os.Remove(file.Name()))
	}
	return os.Rename(file.Name(), filepath.Join(db.dir, airport.IATA)) // the commit
}
