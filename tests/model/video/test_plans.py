"""Which steps each pipeline plans for each kind of chunk. No network runs."""

from __future__ import annotations

from dataclasses import replace

import pytest

from model.methods.gwm_cue import GwmCueConfig
from model.video import presets
from model.video.steps.appearance import CompleteByAppearance
from model.video.steps.base import Facts
from tasks.prediction.networks import preset_of_method

IMAGE = Facts(is_image=True, is_burst=True)
WEAK = Facts(can_follow=True)
MOVING = replace(WEAK, has_strong_motion=True, camera_travels=True)
STATIC = Facts(is_static=True, has_plate=True, has_strong_motion=True)
PANS = replace(STATIC, can_follow=True)
BRIEF = replace(STATIC, is_sampled=True)
LONG = replace(BRIEF, is_long=True)
BURST = replace(STATIC, is_burst=True)
LAPSE = replace(STATIC, flow_fails=True)
ALL_FACTS = (IMAGE, WEAK, MOVING, STATIC, PANS, LONG, BURST, LAPSE)


@pytest.mark.parametrize(
    ("preset", "facts", "steps"),
    [
        ("DEFAULT", IMAGE, "SeedFromObjectness CompleteByAppearance"),
        ("DEFAULT", BURST, "SeedFromObjectness KeepChangedSeeds CompleteByAppearance SubtractPlate"),
        ("DEFAULT", replace(MOVING, is_burst=True), "SeedFromMotion CompleteByAppearance"),
        ("DEFAULT", LAPSE, "SeedFromPlate CompleteByAppearance SubtractPlate AddSteadyRegions"),
        ("DEFAULT", MOVING, "SeedFromMotion CompleteByAppearance AddSmallObjects AddProposedObjects"),
        (
            "SUBJECT",
            Facts(has_strong_motion=True),
            "SeedFromMotion SeedInPlace CompleteByAppearance AddProposedObjects KeepSubject",
        ),
        ("DEFAULT", WEAK, "AddProposedObjects CompleteByAppearance AddSmallObjects"),
        (
            "DEFAULT",
            STATIC,
            "SeedFromPlate SeedInPlace CompleteByAppearance SubtractPlate AddProposedObjects AddSteadyRegions",
        ),
        (
            "DEFAULT",
            PANS,
            "SeedFromPlate SeedInPlace CompleteByAppearance SubtractPlate AddSmallObjects "
            "AddProposedObjects AddSteadyRegions",
        ),
        (
            "DEFAULT",
            LONG,
            "SeedFromPlate SeedInPlace CompleteByAppearance SubtractSampledPlate AddProposedObjects AddSteadyRegions",
        ),
        ("DEFAULT", BRIEF, "SeedFromPlate SeedInPlace CompleteByAppearance SubtractSampledPlate AddSteadyRegions"),
        (
            "DEFAULT",
            replace(BRIEF, has_memory=True),
            "SeedFromPlate SeedInPlace CompleteByAppearance SubtractSampledPlate AddProposedObjects AddSteadyRegions",
        ),
        ("GUIDED", MOVING, "SeedFromMotion CompleteByAppearance ApplyModel AddSmallObjects AddProposedObjects"),
        ("GUIDED", WEAK, "CompleteByAppearance ApplyModel AddSmallObjects AddProposedObjects"),
        (
            "GUIDED",
            replace(WEAK, camera_travels=True),
            "AddProposedObjects CompleteByAppearance ApplyModel AddSmallObjects AddProposedObjects",
        ),
        (
            "GUIDED",
            STATIC,
            "SeedFromPlate SeedInPlace CompleteByAppearance ApplyModel SubtractPlate "
            "AddProposedObjects AddSteadyRegions",
        ),
        (
            "GUIDED",
            LONG,
            "SeedFromPlate SeedInPlace CompleteByAppearance ApplyModel SubtractSampledPlate "
            "AddProposedObjects AddSteadyRegions",
        ),
        ("DEFAULT_RESTING", MOVING, "SeedFromObjectness CompleteByAppearance"),
        ("GUIDED_RESTING", WEAK, "SeedFromObjectness CompleteByAppearance ApplyModel"),
        ("NO_FEATURES", MOVING, "SeedFromMotion FillPauses CompleteByColour"),
        ("NO_FEATURES", WEAK, ""),
        ("NO_FEATURES_QUICK", STATIC, "SeedFromMotion KeepConfirmedSeeds FillPauses SubtractPlate"),
        ("NO_FEATURES_QUICK", BURST, "SeedFromMotion FillPauses SubtractPlate"),
        ("NO_FEATURES_QUICK", LAPSE, "SubtractPlate"),
    ],
)
def test_the_steps_follow_from_the_facts(preset, facts, steps):
    assert [step.name for step in getattr(presets, preset).pipeline._plan(facts)] == steps.split()


@pytest.mark.parametrize(
    ("facts", "uses_both_heads", "is_diffused"), [(MOVING, True, False), (WEAK, True, True), (STATIC, False, True)]
)
def test_the_seeds_decide_how_appearance_is_used(facts, uses_both_heads, is_diffused):
    (step,) = (each for each in presets.DEFAULT.pipeline._plan(facts) if isinstance(each, CompleteByAppearance))
    assert (step.uses_both_heads, step.is_diffused) == (uses_both_heads, is_diffused)


@pytest.mark.parametrize(("facts", "self_trains"), [(MOVING, True), (STATIC, True), (LONG, False)])
def test_samples_get_no_self_training(facts, self_trains):
    (step,) = (each for each in presets.DEFAULT.pipeline._plan(facts) if isinstance(each, CompleteByAppearance))
    assert (step.self_training is not None) == self_trains


@pytest.mark.parametrize(("facts", "num_patches"), [(BRIEF, 576), (replace(BRIEF, is_clear=True), 288), (LONG, 288)])
def test_samples_get_all_patches_only_in_a_brief_chunk_whose_plate_may_miss_objects(facts, num_patches):
    (step,) = (each for each in presets.DEFAULT.pipeline._plan(facts) if isinstance(each, CompleteByAppearance))
    assert step.prior.num_patches == num_patches


def test_a_step_that_is_switched_off_is_left_out():
    pipeline = presets.DEFAULT.with_settings(small_objects=None, adds_proposals=False).pipeline
    assert [step.name for step in pipeline._plan(MOVING)] == ["SeedFromMotion", "CompleteByAppearance"]


def test_a_model_needs_less_evidence_unless_there_is_parallax_or_it_only_copied_its_teacher():
    usual = presets.DEFAULT.pipeline.proposals

    def min_change(facts, learns_from_footage):
        preset = preset_of_method(GwmCueConfig(learns_from_footage=learns_from_footage))
        return [each for each in preset.pipeline._plan(facts) if hasattr(each, "proposals")][-1].proposals.min_change

    assert min_change(STATIC, True) < usual.min_change
    assert min_change(MOVING, True) == min_change(STATIC, False) == usual.min_change
