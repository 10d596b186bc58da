package dropin

import "testing"

func TestScriptCostsWhatItRan(t *testing.T) {
	const pttlAndScript = 2
	for answer, called := range map[any]int{nil: 1, "listpack": 1, "embstr": 1, "hashtable": 2, int64(-1): 4} {
		m := Miss{Questions: []Question{{Parts: []string{scriptCommand}, Answer: answer}}}
		if cost := m.extraCommands() - m.unusedCommands(); cost != pttlAndScript+called {
			t.Errorf("the answer %v costs %d commands, want %d", answer, cost, pttlAndScript+called)
		}
	}
}
