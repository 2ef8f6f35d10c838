package worker

import (
	"reflect"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
)

func TestSettingsWithAnyTwoOrderingKeysAreTheSame(t *testing.T) {
	t.Parallel()

	first := Settings{OrderingKey: func(msg *message.Message) string { return msg.UUID }}

	if !first.same(Settings{OrderingKey: func(*message.Message) string { return "" }}) {
		t.Error("settings with an ordering key differ")
	}
}

func TestSettingsDifferByEachField(t *testing.T) {
	t.Parallel()

	for i := range reflect.TypeFor[Settings]().NumField() {
		var changed Settings

		switch field := reflect.ValueOf(&changed).Elem().Field(i); field.Kind() {
		case reflect.Bool:
			field.SetBool(true)
		case reflect.Func:
			field.Set(reflect.MakeFunc(field.Type(), nil))
		case reflect.String:
			field.SetString("poison")
		case reflect.Pointer:
			field.Set(reflect.New(field.Type().Elem()))
		default:
			field.SetInt(1)
		}

		if changed.same(Settings{}) {
			t.Errorf("%s is not compared", reflect.TypeFor[Settings]().Field(i).Name)
		}
	}
}
