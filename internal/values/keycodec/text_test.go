package keycodec

import (
	"encoding/json"
	"testing"
)

func TestTextSurvivesJSON(t *testing.T) {
	t.Parallel()
	for key, want := range map[Text]string{
		"user:é\x00": "user:é\x00",
		`"quoted"`:   `"quoted"`,
		`user:\xff`:  `user:\xff`,
		"user:\xff":  `"user:\xff"`,
		`"\xff"`:     `"\"\\xff\""`,
	} {
		data, err := json.Marshal(key)
		var written string
		var read Text
		if err != nil || json.Unmarshal(data, &written) != nil || json.Unmarshal(data, &read) != nil || written != want || read != key {
			t.Errorf("%q is written as %q and read as %q: %v", key, written, read, err)
		}
	}
}
